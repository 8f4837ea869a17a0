// Names such as `shop/web.2` among the arguments of stop, restart, rm and rollback.

import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct SingleInstances {
    /// The arguments that mean whole workloads.
    private(set) var others: [String] = []
    private var slots: [Slot] = []

    /// Only a restart can be for one instance. Naming an instance must not end its whole workload.
    init(_ names: [String], of change: OrderChange, among sources: [WorkloadName: String])
        throws(CommandError)
    {
        var single: [Slot] = []
        for text in names {
            guard let number = InstanceName(text).number,
                !ManagedNames.called(text, among: Array(sources.keys)).isEmpty
            else {
                others.append(text)
                continue
            }
            single.append(Slot(try ManagedNames.workloads([text], among: sources)[0], number))
        }
        var whole = Set(others.flatMap { (try? ManagedNames.workloads([$0], among: sources)) ?? [] })
        for slot in single where !whole.contains(slot.workload) && !slots.contains(slot) {
            switch change {
            case .restart: slots.append(slot)
            case .rollback:
                others.append(slot.workload.description)
                whole.insert(slot.workload)
            case .stop, .remove:
                throw CommandError(
                    "\(slot.workload).\(slot.number + 1) is one instance, and another would take its place; nothing was changed",
                    fix: "lower the number of instances in its file, or end all: mesh "
                        + "\(change == .stop ? "stop" : "rm") \(slot.workload)")
            }
        }
    }

    /// Restarts the instances one at a time.
    func restart(by runner: RunnerClient, _ outcomes: inout ManagedOutcomes) throws(CommandError) {
        for slot in slots {
            let name = "instance \(slot.number + 1)"
            guard let before = try runner.list().first(where: { $0.slot == slot }), before.state != .stopped
            else {
                outcomes.fail(slot.workload, "has no \(name) on this host", fix: "see mesh ps --wide")
                continue
            }
            _ = try runner.ask(.restart(slot))
            if let trouble = try SingleInstances.wait(after: before, runner) {
                outcomes.fail(slot.workload, "\(name) \(trouble)", fix: "see mesh ps, and mesh logs \(slot)")
            } else {
                outcomes.add(slot.workload, "\(name) was restarted")
            }
        }
    }

    /// - Returns: nil once the next launch runs its program, or has succeeded.
    private static func wait(after before: ManagedWorkload, _ runner: RunnerClient) throws(CommandError)
        -> String?
    {
        let spec = StoredOrders.spec(of: before.workload, in: runner.paths)
        let deadline = monotonicMilliseconds() + Int(clamping: spec?.stopTimeout.milliseconds ?? 0) + 60_000
        var failure: String? = "doesn't run again"
        try runner.wait(deadline: deadline, recheck: RunnerClient.sidecarRecheck) { () throws(CommandError) in
            guard let now = try runner.list().first(where: { $0.slot == before.slot }) else { return true }
            if now.state == .running, now.process != before.process,
                let directory = Instance.directory(ofLauncher: now.process, in: runner.paths),
                AdminClient.ask([(directory + "/" + MeshPaths.adminSocketName, .get("/status"))]).allSatisfy({
                    (try? $0.get()) != nil
                })
            {
                failure = nil
                return true
            }
            guard now.restarts > before.restarts, now.state == .ended || now.state == .waiting else {
                return false
            }
            failure = now.state == .ended ? nil : "has ended again: \(now.lastEnd)"
            return true
        }
        return failure
    }
}
