// Stops an instance gracefully while its workload stays up. Callers switch to other instances, or wait for
// the next, before the program gets its stop signal. The launcher does the waiting.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// Asks a launch to stop.
    func stopGracefully(_ slot: Slot, _ process: pid_t) {
        if staysUp(slot.workload) {
            if instances.protocolLevel(of: process) >= LaunchProtocolLevel.leaving,
                mesh_queue_signal(process, SIGTERM, LaunchProtocolLevel.leaveValue) == 0
            {
                return supervisor.postponeKill(of: slot, by: Limits.leavingDuration)
            }
            // A launch of an earlier release can only refuse its callers.
            if isServedByOthers(slot) { instances.tell(process, isReady: false) }
        }
        kill(process, SIGTERM)
    }

    /// Whether some instance is to serve after this one.
    func staysUp(_ name: WorkloadName) -> Bool {
        guard !IdentityPattern.meshOwn.matches(name) else { return false }
        guard let placing = own.works[name] == nil ? placing : own else { return false }
        return placing.staysUp(name) && placing.order(of: name)?.spec?.schedule.isSet == false
    }

    private func isServedByOthers(_ slot: Slot) -> Bool {
        let isHere = supervisor.instances(of: slot.workload).contains { other in
            other.slot != slot && other.isRunning && other.isReady
        }
        return isHere || placing?.placer.isServedElsewhere(slot.workload) == true
    }
}

extension InstanceSupervisor {
    /// The stop timeout counts from the program's signal.
    fileprivate mutating func postponeKill(of slot: Slot, by duration: MonotonicTime.Duration) {
        guard case .ending(let process, let since, let killAt?)? = kept[slot]?.phase else { return }
        kept[slot]?.phase = .ending(process: process, since: since, killAt: killAt + duration)
    }
}

extension InstanceSearch {
    /// The launcher's `LaunchProtocolLevel`; 0 for a launcher of an earlier release, or one that hasn't started yet.
    fileprivate func protocolLevel(of process: pid_t) -> UInt64 {
        guard
            let record = path("launch", of: process).flatMap({
                FileBytes.read($0, limit: 4096, followsLink: false)
            }),
            let protocolLevel = try? CBORFields(array: CBOR(canonical: record)).unsigned(3)
        else { return 0 }
        return protocolLevel
    }
}
