// Handles a host's workloads while the host joins another domain. The workloads are stopped first, because their identities
// change. Afterwards they are restarted if they may run, which isn't the case if, for example, the domain already uses their
// names. If the host may operate the domain, they are then transferred to the domain.

import AgentLogic
import Deployments
import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Primitives
import Volumes
import Workloads

struct JoinWorkloadMigration {
    private let directories: DirectoryOptions
    /// The workloads that should run and are deployed on this host alone rather than to a domain, including mesh's internal workloads.
    let managed: [WorkloadName]
    private var stopped: [WorkloadName] = []

    init(_ directories: DirectoryOptions) throws {
        self.directories = directories
        let works =
            try RunnerClient.connectOrStartIfWorkloadsExist(directories.value).map {
                try DomainHosts(own: $0).placedWorkloads().works
            } ?? []
        managed = works.filter(\.shouldRun).map(\.workload)
    }

    mutating func stopUserWorkloadsBeforeJoin() throws {
        let names = managed.filter { !IdentityPattern.meshOwn.matches($0) }
        guard !names.isEmpty else { return }
        let list = names.map(\.description).joined(separator: ", ")
        StandardError.write(
            "mesh: restarting \(list) with the new domain's certificates; if one stays stopped, use mesh restart\n"
        )
        stopped = names
        let own = DomainHosts(own: try RunnerClient.connectOrStart(directories.value))
        var executor = PlanExecutor(directories.value)
        try executor.planAndExecute(.change(.stop, WorkloadSelection(names, in: .host)))
        try own.waitUntilInstancesExit(managed)
    }

    /// Restarts the stopped workloads that may run, and transfers them to the new domain if possible.
    ///
    /// - Parameter hasJoined: false if the join failed, and the host is still in its previous domain.
    /// - Returns: messages for the user.
    mutating func restartWorkloads(hasJoined: Bool) -> String {
        guard !stopped.isEmpty else { return "" }
        defer { stopped = [] }
        do {
            let own = DomainHosts(own: try RunnerClient.connectOrStart(directories.value))
            let taken = try DomainHosts.workloadNamesInUse(own.runner)
            var executor = PlanExecutor(directories.value)
            var names = [WorkloadName]()
            for name in stopped {
                if let (why, fix) = try reasonNotToRestart(name, namesInUse: taken, localHost: own) {
                    executor.outcomes.addFailure(name, "stays stopped: \(why)", fix: fix)
                } else {
                    names.append(name)
                }
            }
            try executor.planAndExecute(.change(.restart, WorkloadSelection(names, in: .host)))
            let answer = executor.output(json: false)
            // Transfer the workloads to the domain only once this host has learned what is deployed there. An earlier transfer
            // could overwrite the domain's own deployments.
            let domain = hasJoined && taken != nil ? try DomainHosts(own.runner) : nil
            let notes =
                domain.map {
                    StandaloneWorkloadMigration.migrateWorkloads(to: $0, directories: directories.value)
                } ?? []
            return answer.text + answer.warning + notes.map { Table.sanitized($0) + "\n" }.joined()
        } catch {
            return Table.sanitized("mesh: this host's workloads stay stopped: \(error)") + "\n"
        }
    }

    private func reasonNotToRestart(
        _ name: WorkloadName, namesInUse taken: Set<WorkloadName>?, localHost own: DomainHosts
    ) throws -> (why: String, fix: String)? {
        if taken?.contains(name) == true {
            return (
                "the domain has a workload of that name",
                "run mesh rm \(name) to remove the local workload; its volumes are kept"
            )
        }
        if let permitted = try StoredTrustState(directories.paths)?.issuer?.contents.names,
            !permitted.contains(where: { $0.matches(name) })
        {
            return (
                "this host wasn't invited to run it",
                "join again with a token that permits it: mesh invite --may-run"
            )
        }
        guard taken == nil, let spec = try own.deploymentOrder(of: name)?.spec, spec.needsHome else {
            return nil
        }
        return (
            "it must never run twice, and the other hosts have not responded yet",
            "check mesh ps --wide, then run mesh restart \(name)"
        )
    }
}
