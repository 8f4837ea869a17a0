// Transfers a host's standalone workloads to the domain, after the host has invited other hosts or has joined a domain.

import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Workloads

package enum StandaloneWorkloadMigration {
    /// Called after this host has invited other hosts. Makes this host participate in the domain, and transfers its standalone
    /// workloads to the domain.
    ///
    /// - Returns: messages for the user who issued the invitation.
    package static func migrateAfterInvitingHosts(_ directories: MeshDirectories) -> [String] {
        do {
            let runner: RunnerClient = try RunnerClient.connectOrStart(directories)
            guard let domain = try DomainHosts(runner, begins: true, hasPendingInvites: true) else {
                return []
            }
            return (RunnerBootUnit().enableAtBoot().map { ["note: \($0)"] } ?? [])
                + migrateWorkloads(to: domain, directories: directories)
        } catch {
            return ["note: this host will not participate in its domain until the next mesh apply: \(error)"]
        }
    }

    /// Hands the workloads that were deployed on this host alone over to the domain. A workload is handed over only if this
    /// host's signing key (operator key) may deploy it.
    ///
    /// - Returns: messages for the user who has issued the invitation or joined the domain.
    package static func migrateWorkloads(to domain: DomainHosts, directories: MeshDirectories)
        -> [String]
    {
        do {
            let works: [DeployedWorkloadList.PlacedWorkload] = try DomainHosts(own: domain.runner)
                .placedWorkloads()
                .works
            guard domain.key != nil, works.contains(where: { !IdentityPattern.meshOwn.matches($0.workload) })
            else {
                return []
            }
            try domain.waitForFirstHostStatuses()
            var executor = PlanExecutor(directories)
            try executor.planAndExecute(.share)
            var names: [WorkloadName] = []
            for case .place(let orders, _) in executor.plan?.operations ?? [] {
                names += orders.map(\.name).filter { !IdentityPattern.meshOwn.matches($0) }
            }
            guard !names.isEmpty else { return [] }
            return [
                "note: this host's workloads keep running, and now belong to the domain: "
                    + "\(names.map(\.description).joined(separator: ", "))"
            ]
        } catch {
            return [
                "note: this host's workloads keep running only here until they are applied again: \(error)"
            ]
        }
    }
}
