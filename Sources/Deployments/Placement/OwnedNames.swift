// A name has one owner: a host that may not operate the domain doesn't start a workload that the domain runs.
//
// If any name in a command's files is the domain's, nothing is started or changed. While the domain is unreachable, this host's
// last knowledge of it counts, and workloads that must never run twice aren't started at all.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import Volumes
import Workloads

package struct OwnedNames {
    private let hosts: DomainHosts
    private let list: PlacedList
    private let known: [DomainHosts.Host]
    /// The workloads that this host manages for itself alone.
    private let own: Set<WorkloadName>

    /// - Parameter isDryRun: nothing is started for it.
    package static func refuse(_ workloads: [AppliedWorkload], _ directories: MeshDirectories, isDryRun: Bool)
        throws
    {
        let paths = directories.paths
        // The root's key places everything, and only hosts that came by an invitation know of others' work.
        guard let trust = try TrustFiles(paths), !trust.hasRootKey,
            let permitted = trust.issuer?.contents.names,
            permitted.contains(.meshOwn)
        else { return }
        let key = try OperatorKey.own(paths)?.certificate.contents.names ?? []
        let specs = workloads.map(\.spec).filter { spec in !key.contains { $0.matches(spec.workload) } }
        guard !specs.isEmpty else { return }
        try refuseTaken(specs, directories, isDryRun: isDryRun)
        let barred = specs.map(\.workload).filter { name in !permitted.contains { $0.matches(name) } }
        guard barred.isEmpty else {
            throw CommandError(
                "this host wasn't invited to run \(barred.map(\.description).joined(separator: ", ")); nothing was changed",
                fix:
                    "apply it on the host that invited this one, or join again by a join token that permits it: mesh invite"
                    + " --may-run, and mesh join --leave")
        }
    }

    private static func refuseTaken(_ specs: [WorkloadSpec], _ directories: MeshDirectories, isDryRun: Bool)
        throws
    {
        guard DomainHosts.couldTakePart(directories.paths),
            let runner = isDryRun
                ? try RunnerClient.connectIfWorkloadsExist(directories)
                : try RunnerClient.started(directories),
            let hosts = try DomainHosts(runner, begins: !isDryRun)
        else { return }
        try? hosts.waitUntilHeard()
        try hosts.waitForNewHosts()
        let names = OwnedNames(
            hosts: hosts, list: try hosts.placed(), known: try hosts.all(),
            own: Set(try DomainHosts(own: runner).placed().works.map(\.workload)))
        let taken = names.list.works.filter { work in specs.contains { $0.workload == work.workload } }
        guard taken.isEmpty else { throw names.refusal(of: taken) }
        // This command doesn't start workloads that already run here.
        let alone = specs.filter { $0.needsHome && !names.own.contains($0.workload) }
        if let first = alone.first, try !names.knowsDomain() {
            throw CommandError(
                "this host doesn't hear enough others of its domain, which may run \(first.workload); that must never"
                    + " run twice, and nothing was changed",
                fix: "apply it again once more of them answer (mesh ps --wide), or apply it there")
        }
    }

    /// The names that the domain has, for a host that has just joined it; nil where that can't be known yet.
    package static func ofDomain(_ runner: RunnerClient) throws -> Set<WorkloadName>? {
        guard let hosts = try DomainHosts(runner) else { return [] }
        try hosts.waitUntilHeard()
        try hosts.waitForNewHosts()
        guard try OwnedNames(hosts: hosts, list: PlacedList(), known: [], own: []).knowsDomain() else {
            return nil
        }
        // A status may come ahead of the orders.
        let claimed = try hosts.all().flatMap { $0.hostStatus.assignments.keys.map(\.workload) }
        return Set(try hosts.placed().works.map(\.workload) + claimed)
    }

    /// Refuses what works on a volume whose data is on another host, for `mesh run`.
    package static func refuse(volumesOf configuration: WorkloadConfiguration, _ directories: MeshDirectories)
        throws
    {
        guard let runner = try RunnerClient.connectIfWorkloadsExist(directories),
            let hosts = try DomainHosts(runner)
        else { return }
        let name = configuration.workload
        guard let work = try hosts.placed().works.first(where: { $0.workload == name }), !work.home.isEmpty,
            configuration.namedVolumes().contains(where: work.volumes.contains)
                || !configuration.writtenVolumes.isEmpty && !work.volumes.isEmpty
        else { return }
        guard try !runner.list().contains(where: { $0.workload == name }),
            ImageHost.ownName(directories.paths) != work.home
        else { return }
        throw CommandError(
            "the data of \(name) is on \(work.home), and this host would begin with none",
            fix: "do it on \(work.home)",
            exitCode: OrderedRun.ownFailure)
    }

    // MARK: What the domain has

    private func refusal(of works: [PlacedList.Work]) -> CommandError {
        let second = works.map(\.workload).filter(own.contains).map(\.description)
        let rest =
            second.isEmpty
            ? ""
            : "; this host keeps one of its own beside that, which mesh rm \(second.joined(separator: " ")) ends here"
        return CommandError(
            "the domain \(works.map(standing).joined(separator: ", and ")); nothing was changed",
            fix: operators(of: works) + rest)
    }

    private func standing(_ work: PlacedList.Work) -> String {
        let places = known.filter { host in
            host.isAlive && host.hostStatus.assignments.keys.contains { $0.workload == work.workload }
        }.map(\.hostStatus.host)
        if !places.isEmpty { return "runs \(work.workload) on \(places.sorted().joined(separator: ", "))" }
        if !work.isWanted { return "has \(work.workload), which is stopped" }
        return work.home.isEmpty
            ? "has \(work.workload), which no host runs now"
            : "has \(work.workload), which waits for \(work.home)"
    }

    /// Names the hosts on which these workloads can be changed.
    private func operators(of works: [PlacedList.Work]) -> String {
        let able = known.filter { host in
            works.allSatisfy { host.hostStatus.details.mayOperate($0.workload) }
        }
        let key = "give this host an operator's key: mesh trust operator-key"
        if let host = able.first(where: \.isAlive) {
            return "apply it on \(host.hostStatus.host), or \(key)"
        }
        if let wayOut = (try? DomainManagers(hosts.runner.paths))?.wayOut { return wayOut }
        guard let host = able.first else { return "apply it on the host that invited this one, or \(key)" }
        return "apply it on \(host.hostStatus.host) once that answers, or \(key)"
    }

    /// Whether this host would know of it if the domain ran something.
    private func knowsDomain() throws(CommandError) -> Bool {
        let begin = monotonicMilliseconds()
        return try hosts.runner.wait(recheck: RunnerClient.clockRecheck) { () throws(CommandError) -> Bool? in
            let all = try hosts.all()
            if try hosts.placed().isHeard, all.count > 1 { return all.isMajorityAlive }
            let others = ((try? NodeQuery.hosts(hosts.runner.paths)) ?? []).filter { !$0.isOwn }
            guard others.contains(where: \.isHere) else { return false }
            // The other hosts are up, and take no part in deciding what runs.
            if monotonicMilliseconds() - begin > OwnedNames.timeoutMilliseconds { return true }
            return nil
        }
    }

    /// Replicas of the hosts' state find each other sooner.
    private static let timeoutMilliseconds = 3_000
}
