// Selects the hosts that a command queries, and collects warnings about the hosts that it couldn't query.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Workloads

/// The hosts that a query targets. Defaults to the whole domain.
package struct HostQueryScope {
    let local: Bool
    let host: String?

    package init(local: Bool = false, host: String? = nil) {
        self.local = local
        self.host = host
    }

    package var isWholeDomain: Bool { !local && host == nil }
}

package struct DomainQuerySession {
    package let paths: MeshPaths
    /// The interface to the domain's hosts; nil with `--local`, or if this host's runner isn't running in a domain.
    package private(set) var domain: DomainHosts?
    /// The statuses of the selected hosts, which may include the local host; empty if `domain` is nil.
    package private(set) var known: [DomainHosts.Host] = []
    package private(set) var own = ""
    package private(set) var includesOwn = true
    /// The names of the remote hosts to query.
    package private(set) var hosts: [String] = []
    /// The accumulated warnings, to be printed on standard error.
    package private(set) var warning = ""
    package private(set) var exitCode: Int32 = 0
    /// The workloads that other hosts may run: those deployed to the whole domain, and those that another host has deployed only
    /// on itself.
    package private(set) var shared: Set<WorkloadName> = []

    /// Loads the domain's hosts and workloads, and chooses which hosts to query.
    ///
    /// - Parameter isHere: returns whether the workload `name` is on this host. Called only if `name` matches no workload in
    ///   `shared`, the workloads that other hosts may run.
    package init(
        _ options: HostQueryScope, _ paths: MeshPaths, about name: String? = nil,
        isHere: () -> Bool = { false }
    ) throws {
        try self.init(knowing: options, paths)
        let meant = name.map(workloads(matching:))
        if options.host == nil, meant?.isEmpty == true, isHere() { return }
        chooseHostsToQuery(for: meant ?? [])
    }

    /// Loads the domain's hosts and workloads, without choosing which hosts to query.
    ///
    /// - Parameter hosts: an existing connection to the runner that should be reused, if any.
    package init(knowing options: HostQueryScope, _ paths: MeshPaths, by hosts: DomainHosts? = nil) throws {
        self.paths = paths
        guard !options.local else { return }
        if let domain = hosts ?? DomainHosts.connectIfRunning(paths) {
            let list = try domain.placedWorkloads()
            (self.domain, known, own) = (domain, try domain.allHosts(), list.host)
            shared = Set(
                list.works.map(\.workload)
                    + known.filter { $0.hostStatus.host != own }.flatMap(\.hostStatus.details.own))
        }
        guard let host = options.host?.lowercased() else { return }
        includesOwn = host == ImageServerWorkload.localHostName(paths)
        let names = known.map(\.hostStatus.host).sorted()
        guard includesOwn || names.contains(host) else {
            throw CommandError(
                "no host named \"\(host)\" runs workloads in this domain",
                fix: names.isEmpty ? "see mesh hosts" : "use one of: \(names.joined(separator: ", "))")
        }
        known.removeAll { $0.hostStatus.host != host }
    }

    /// Returns the workloads in `shared` that `text` names, as `NAME` or `NAMESPACE/NAME`. An instance number in `text` is ignored.
    package func workloads(matching text: String) -> [WorkloadName] {
        let name = MeshDNSNames.replacingUnderscores(InstanceName(text).workload)
        return shared.filter { $0.description == name || $0.name == name }.sorted()
    }

    /// Chooses the remote hosts to query, and records warnings about those that can't be queried.
    ///
    /// - Parameter workloads: empty if the query is about all workloads, or about a name that no host is known to have.
    package mutating func chooseHostsToQuery(for workloads: [WorkloadName]) {
        guard let domain else { return }
        let others = known.filter { $0.hostStatus.host != own }
        if known.isEmpty {
            addWarning("no status from other hosts yet, so only this host is shown; see mesh hosts")
        }
        guard !others.isEmpty else { return }
        guard domain.key != nil, workloads.isEmpty || workloads.contains(where: domain.mayDeployWorkload)
        else {
            let subject = workloads.first.map { " for \($0)" } ?? ""
            let advice = OperatorRoleDiagnostics.adviceForMissingSigningKey(
                paths, keyCommand: "mesh trust operator-key")
            if !includesOwn { exitCode = 1 }
            return addWarning("cannot query other hosts: this host has no operator key\(subject); \(advice)")
        }
        for other in others {
            if other.hostStatus.details.instances == nil {
                let isConcerned = other.hostStatus.assignments.keys.contains {
                    workloads.isEmpty || workloads.contains($0.workload)
                }
                if isConcerned {
                    addWarning(
                        "cannot query \(other.hostStatus.host), which runs an earlier release; run"
                            + " this command on that host"
                    )
                }
            } else if other.isAlive {
                hosts.append(other.hostStatus.host)
            } else {
                recordFailure(other.hostStatus.host, .silence)
            }
        }
        hosts.sort()
    }

    package func isUnreachable(_ host: String) -> Bool {
        known.contains { $0.hostStatus.host == host && !$0.isAlive }
    }

    package mutating func recordFailure(_ host: String, _ failure: CommandError) {
        exitCode = 1
        addWarning(
            failure == .silence
                ? "\(host) doesn't answer, so its results are missing; \(failure.fix)" : "\(host): \(failure)"
        )
    }

    private mutating func addWarning(_ text: String) { warning += Table.sanitized("mesh: \(text)") + "\n" }

    /// Returns and clears the accumulated warnings.
    package mutating func takeAccumulatedWarnings() -> String {
        defer { warning = "" }
        return warning
    }

    /// Sends `query` to the selected hosts and returns their reports. The local report comes first, with a nil host name.
    package mutating func queryLocalAndRemoteHosts(_ query: HostToHostQuery) throws -> [(
        host: String?, report: JSON
    )] {
        let first =
            includesOwn ? [(String?.none, try InspectionQueryHandler(paths: paths).response(to: query))] : []
        return try first + queryRemoteHosts(query).map { ($0.host, $0.report) }
    }

    package mutating func queryRemoteHosts(_ query: HostToHostQuery) throws -> [(
        host: String, report: JSON
    )] {
        guard let calls = try startRemoteQuery(query) else { return [] }
        var reports: [(host: String, report: JSON)] = []
        while !calls.hostsWithOpenCalls.isEmpty {
            for (host, event) in calls.pollEvents(from: calls.hostsWithOpenCalls) {
                if case .failed(let failure) = event { recordFailure(host, failure) }
                if case .bytes(let bytes) = event { reports.append((host, JSON(parsing: bytes) ?? .null)) }
            }
        }
        return reports.sorted { $0.host < $1.host }
    }

    /// Starts `query` on the selected remote hosts. Returns nil if there are none.
    ///
    /// - Parameter lasts: whether the query is long-running. If so, unreachable hosts are included, so that they can be queried
    ///   once they return.
    package func startRemoteQuery(_ query: HostToHostQuery, isLongRunning lasts: Bool = false) throws
        -> ConcurrentHostQueryClient?
    {
        if lasts { domain?.runner.disconnect() }
        let silent = known.filter {
            lasts && exitCode != 0 && !$0.isAlive && $0.hostStatus.details.instances != nil
        }.map(\.hostStatus.host)
        guard !(hosts + silent).isEmpty else { return nil }
        let calls = try ConcurrentHostQueryClient(hosts + silent, paths)
        for host in hosts { calls.startQuery(query, toHost: host) }
        return calls
    }

    /// Returns `answer` with the warnings and the exit code for the hosts that couldn't be queried.
    package func addingUnqueriedHostWarnings(to answer: CommandOutput) -> CommandOutput {
        CommandOutput(
            text: answer.text, exitCode: answer.exitCode == 0 ? exitCode : answer.exitCode,
            warning: answer.warning + warning)
    }
}
