// Stops one instance gracefully while the workload as a whole stays up. The launcher delays the program's stop signal, so that
// callers can first switch to other instances or begin waiting for the replacement.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// Signals an instance's launcher to stop. If the workload as a whole stays up, the instance's callers can move away first.
    func stopGracefully(_ slot: Slot, _ process: pid_t) {
        if isWorkloadMeantToKeepRunning(slot.workload) {
            if instances.launchProtocolLevel(ofLauncher: process) >= LaunchProtocolVersion.leaving,
                mesh_queue_signal(process, SIGTERM, LaunchProtocolVersion.leaveValue) == 0
            {
                return supervisor.postponeSIGKILL(of: slot, by: Limits.leavingDuration)
            }
            // A launcher of an earlier release can't give clients time to switch to other instances. Mark the instance as not
            // ready instead, if another instance is serving.
            if hasOtherServingInstance(besides: slot) {
                instances.sendReadinessToSidecar(ofLauncher: process, isReady: false)
            }
        }
        kill(process, SIGTERM)
    }

    /// Returns whether the workload as a whole should stay available when one of its instances stops.
    func isWorkloadMeantToKeepRunning(_ name: WorkloadName) -> Bool {
        guard !IdentityPattern.meshOwn.matches(name) else { return false }
        guard let placing = own.works[name] == nil ? placing : own else { return false }
        return placing.shouldRunNowOrAfterPause(name)
            && placing.currentDeploymentOrder(of: name)?.spec?.schedule.isSet == false
    }

    private func hasOtherServingInstance(besides slot: Slot) -> Bool {
        let isHere = supervisor.instances(of: slot.workload).contains { other in
            other.slot != slot && other.isRunning && other.isReady
        }
        return isHere || placing?.placer.hasReadyInstanceOnOtherHost(slot.workload) == true
    }
}

extension InstanceSupervisor {
    /// Delays the SIGKILL of a stopping instance, because the stop timeout starts only when the program receives its signal.
    fileprivate mutating func postponeSIGKILL(of slot: Slot, by duration: MonotonicTime.Duration) {
        guard case .ending(let process, let since, let killAt?)? = kept[slot]?.phase else { return }
        kept[slot]?.phase = .ending(process: process, since: since, killAt: killAt + duration)
    }
}

extension RunningInstanceLocator {
    /// Returns the launcher's `LaunchProtocolVersion`, or 0 if the launcher is of an earlier release or hasn't started yet.
    fileprivate func launchProtocolLevel(ofLauncher process: pid_t) -> UInt64 {
        guard
            let record = instanceFilePath("launch", of: process).flatMap({
                FileBytes.read($0, limit: 4096, followsLink: false)
            }),
            let protocolLevel = try? CBORFields(array: CBOR(canonical: record)).unsigned(3)
        else { return 0 }
        return protocolLevel
    }
}
