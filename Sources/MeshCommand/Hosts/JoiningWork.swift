// The work of a host that joins another domain. Its identities change, so it ends first. Afterwards it starts again,
// unless the domain has the name. On a host that may operate the domain it becomes the domain's, as an inviting host's does.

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

struct JoiningWork {
    private let directories: DirectoryOptions
    /// All that this host runs by orders of its own, mesh's own workloads included.
    let managed: [WorkloadName]
    private var stopped: [WorkloadName] = []

    init(_ directories: DirectoryOptions) throws {
        self.directories = directories
        let works =
            try RunnerClient.connectIfWorkloadsExist(directories.value).map {
                try DomainHosts(own: $0).placed().works
            } ?? []
        managed = works.filter(\.isWanted).map(\.workload)
    }

    mutating func stop() throws {
        let names = managed.filter { !IdentityPattern.meshOwn.matches($0) }
        guard !names.isEmpty else { return }
        let list = names.map(\.description).joined(separator: ", ")
        StandardError.write(
            "mesh: stopping \(list) to change identities; use mesh restart for any that stay stopped\n"
        )
        stopped = names
        let own = DomainHosts(own: try RunnerClient.started(directories.value))
        var executor = PlanExecutor(directories.value)
        try executor.run(.change(.stop, WorkloadSelection(names, in: .host)))
        try own.waitUntilEnded(managed)
    }

    /// - Parameter hasJoined: else the host is still in its former domain.
    /// - Returns: lines for the person who joins.
    mutating func resume(hasJoined: Bool) -> String {
        guard !stopped.isEmpty else { return "" }
        defer { stopped = [] }
        do {
            let own = DomainHosts(own: try RunnerClient.started(directories.value))
            let taken = try DomainHosts.takenNames(own.runner)
            var executor = PlanExecutor(directories.value)
            var names = [WorkloadName]()
            for name in stopped {
                if let (why, fix) = try obstacle(to: name, taken, own) {
                    executor.outcomes.fail(name, "stays stopped: \(why)", fix: fix)
                } else {
                    names.append(name)
                }
            }
            try executor.run(.change(.restart, WorkloadSelection(names, in: .host)))
            let answer = executor.answer(json: false)
            // This host's orders could replace those of a domain that isn't heard yet.
            let domain = hasJoined && taken != nil ? try DomainHosts(own.runner) : nil
            let notes = domain.map { OwnWork.share(with: $0, directories.value) } ?? []
            return answer.text + answer.warning + notes.map { Table.visible($0) + "\n" }.joined()
        } catch {
            return Table.visible("mesh: this host's workloads stay stopped: \(error)") + "\n"
        }
    }

    private func obstacle(
        to name: WorkloadName, _ taken: Set<WorkloadName>?, _ own: DomainHosts
    ) throws -> (why: String, fix: String)? {
        if taken?.contains(name) == true {
            return (
                "the domain has a workload of that name",
                "run mesh rm \(name) to remove the local workload; its volumes are kept"
            )
        }
        if let permitted = try TrustFiles(directories.paths)?.issuer?.contents.names,
            !permitted.contains(where: { $0.matches(name) })
        {
            return (
                "this host wasn't invited to run it",
                "join again with a token that permits it: mesh invite --may-run"
            )
        }
        guard taken == nil, let spec = try own.order(of: name)?.spec, spec.needsHome else {
            return nil
        }
        return (
            "it must never run twice, and the other hosts have not responded yet",
            "check mesh ps --wide, then run mesh restart \(name)"
        )
    }
}
