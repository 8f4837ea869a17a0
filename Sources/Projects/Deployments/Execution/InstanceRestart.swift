// Restarts a single instance on this host, for a command such as `mesh restart shop/web.2`.

import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

enum InstanceRestart {
    static func restartAndWait(_ slot: Slot, runner: RunnerClient, outcomes: inout WorkloadOutcomes)
        throws(CommandError)
    {
        let name: String = "instance \(slot.number + 1)"
        guard let before = try runner.listInstances().first(where: { $0.slot == slot }),
            before.state != .stopped
        else {
            return outcomes.addFailure(
                slot.workload, "has no \(name) on this host", fix: "see mesh ps --wide")
        }
        _ = try runner.sendRequest(.restart(slot))
        if let trouble = try waitForRestart(after: before, runner) {
            outcomes.addFailure(
                slot.workload, "\(name) \(trouble)", fix: "see mesh ps, and mesh logs \(slot)")
        } else {
            outcomes.add(slot.workload, "\(name) was restarted")
        }
    }

    /// Waits for the restart. Returns nil once the new instance is running, or has exited and isn't due to be restarted.
    /// Otherwise returns a description of the failure.
    private static func waitForRestart(after before: ManagedWorkload, _ runner: RunnerClient)
        throws(CommandError)
        -> String?
    {
        let spec = DeploymentOrderDiskReader.readWorkloadSpec(of: before.workload, in: runner.paths)
        let deadline =
            MonotonicTime.millisecondsExcludingSuspend() + Int(clamping: spec?.stopTimeout.milliseconds ?? 0)
            + 60_000
        var failure: String? = "did not restart"
        try runner.wait(deadline: deadline, recheckMilliseconds: RunnerClient.sidecarRecheck) {
            () throws(CommandError) in
            guard let now = try runner.listInstances().first(where: { $0.slot == before.slot }) else {
                return true
            }
            if now.state == .running, now.process != before.process,
                let directory = Instance.directory(ofLauncher: now.process, in: runner.paths),
                AdminClient.send([(directory + "/" + MeshPaths.adminSocketName, .get("/status"))]).allSatisfy(
                    {
                        (try? $0.get()) != nil
                    })
            {
                failure = nil
                return true
            }
            guard now.restarts > before.restarts, now.state == .ended || now.state == .waiting else {
                return false
            }
            failure = now.state == .ended ? nil : "exited again: \(now.lastEnd)"
            return true
        }
        return failure
    }
}
