// Stops the other services of a project while all its data is restored, and starts them again.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Workloads

struct ProjectStop {
    private var stopped: [WorkloadName] = []
    private var hosts: DomainHosts?

    /// The services that mount the volume itself are the user's to stop.
    mutating func stopServices(besides volume: String, _ paths: MeshPaths) throws {
        guard let runner = try RunnerClient(paths) else { return }
        let living: DomainHosts? = try VolumeRecovery.living(volume, paths)?.1
        let hosts: DomainHosts = living ?? DomainHosts(own: runner)
        guard let group = try hosts.groups().first(where: { $0.volumes.contains(volume) }) else { return }
        let own: [String] = group.part(with: volume).workloads
        self.hosts = hosts
        for member in group.members where !member.isStopped && !own.contains(member.spec.workload.description)
        {
            Notices.send(
                "mesh: \(member.spec.workload) is stopped during the restore, and its data is restored too\n")
            try hosts.send(.run(member.spec, isStopped: true, turn: member.turn))
            stopped.append(member.spec.workload)
        }
        if !stopped.isEmpty { try hosts.waitUntilEnded(stopped) }
    }

    /// The orders may name another home by now.
    func resume() {
        for name in stopped {
            do {
                guard let hosts, case .run(let spec, true, let turn)? = try hosts.order(of: name)?.subject
                else { continue }
                try hosts.send(.run(spec, isStopped: false, turn: turn))
            } catch {
                Notices.send(
                    "mesh: \(name) stays stopped: \(CommandError(error).what); run mesh restart \(name)\n")
            }
        }
    }
}
