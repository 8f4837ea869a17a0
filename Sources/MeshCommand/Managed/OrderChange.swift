// A change of the orders about some workloads, wherever those run: stop, removal, restart or rollback.

import AgentLogic
import Deployments
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

enum OrderChange {
    case stop, restart, remove, rollback

    /// Orders of one mesh apply lie no further apart.
    private static let togetherDuration = MonotonicTime.Duration.seconds(5)

    func run(_ subjects: ManagedNames, _ options: ReportOptions) throws -> CommandOutput {
        guard let runner = try RunnerClient.connectIfWorkloadsExist(options.directories.value) else {
            throw CommandError("no workload is managed here", fix: "mesh apply FILE keeps a program running")
        }
        let own = DomainHosts(own: runner)
        let domain = try DomainHosts(runner)
        let ownWorks = try own.placed().works
        // A runner that has just begun may not know the domain's orders yet. This host's own don't wait for that.
        if (try? ManagedNames.workloads(
            subjects.names, among: Dictionary(ownWorks.map { ($0.workload, $0.source) }) { $1 })) == nil
        {
            try? domain?.waitUntilHeard()
        }
        let works = try domain?.placed().works ?? []
        let orphans = try self == .remove ? domain?.orphans() ?? [] : []
        let sources = Dictionary(
            orphans.map { ($0, "") } + (works + ownWorks).map { ($0.workload, $0.source) }
        ) { $1 }
        let ownNames = Set(ownWorks.map(\.workload))
        let names = orphans.union(works.map(\.workload))
        // The workloads in `left` keep running in the domain.
        var (alone, placed, left): ([WorkloadName], [WorkloadName], [WorkloadName]) = ([], [], [])
        let single = try SingleInstances(subjects.names, of: self, among: sources)
        for text in single.others {
            // In a domain a name alone is that of the default namespace first.
            let exact = domain == nil ? nil : sources.keys.first { $0.description == "default/\(text)" }
            let found =
                try exact.map { [$0] }
                ?? ManagedNames.workloads([text], among: sources)
                .filter { !alone.contains($0) && !placed.contains($0) }
            // This host's own duplicate of a domain workload is ended first, and never started again.
            let here = found.filter { ownNames.contains($0) && (isEnd || !names.contains($0)) }
            let others = found.filter { !here.contains($0) }
            alone += here
            left += here.filter(names.contains)
            // Of a file or a pattern, those that this host may end.
            if here.isEmpty || others.allSatisfy({ domain?.mayOperate($0) == true }) {
                placed += others
            } else {
                left += others
            }
        }
        var outcomes = ManagedOutcomes()
        outcomes.intruders = ReservedNamespace.intruders(among: sources)
        try single.restart(by: runner, &outcomes)
        try carryOut(alone, own, isGroup: alone.count > subjects.names.count, &outcomes)
        if let domain, !placed.isEmpty {
            try domain.waitUntilHeard()
            try carryOut(placed, domain, isGroup: placed.count > subjects.names.count, &outcomes)
        }
        var answer = outcomes.answer(json: options.json)
        answer.warning += left.map { "note: \($0) goes on where the domain runs it\n" }.joined()
        return answer
    }

    private var isEnd: Bool { self == .stop || self == .remove }

    /// All orders are sent before any is waited for.
    ///
    /// - Parameter isGroup: a file or a pattern has named them, so that some may have nothing to go back to.
    func carryOut(
        _ names: [WorkloadName], _ hosts: DomainHosts, isGroup: Bool = false,
        _ outcomes: inout ManagedOutcomes
    ) throws {
        let specs = try names.compactMap { try hosts.order(of: $0)?.spec }
        // This host has no order about an orphan of other hosts.
        var sent = self == .remove ? names.filter { !specs.map(\.workload).contains($0) } : []
        for name in sent { try hosts.send(.remove(name)) }
        let earlier: [WorkloadSpec] =
            self == .rollback ? try OrderChange.earlierVersions(of: specs, hosts) : []
        for name in Need.sorted(specs, by: { $0 }).map(\.workload) {
            if try self == .rollback
                ? goBack(to: earlier.first { $0.workload == name }, hosts) : send(name, hosts)
            {
                sent.append(name)
            } else if isGroup {
                outcomes.add(name, "was never changed")
            } else {
                outcomes.fail(name, "was never changed", fix: "there is nothing to go back to")
            }
        }
        guard !isEnd else {
            try hosts.waitUntilEnded(sent + sent.map(\.portRelay))
            try GatewayWait(hosts: hosts).untilClosed(sent)
            if self == .remove {
                GrantedFiles.removeSecrets(of: specs, in: hosts.runner.paths)
                ProjectStore(hosts.runner.paths).sweep(after: specs)
                RegistryAccess(hosts.runner.paths).sweep(after: specs)
            }
            for name in names { outcomes.add(name, self == .stop ? "has ended" : "is removed") }
            return
        }
        for name in sent {
            var outcome = try hosts.waitUntilPlaced(name)
            // A scheduled run that was asked for.
            if case .runs(let instances) = outcome,
                let ended = instances.first(where: { $0.claim.signs.contains(.ended) })
            {
                outcome = .failed(try hosts.wording(ofFailed: ended), fix: "see mesh ps, and its output")
            }
            let spec = try hosts.order(of: name)?.spec
            if case .runs = outcome, let spec {
                outcome = try GatewayWait(hosts: hosts).failure(of: spec) ?? outcome
            }
            outcomes.add(name, outcome, hosts, prefix: self == .rollback ? "is as before, and " : "")
            if spec?.published.isEmpty == true, try hosts.order(of: name.portRelay)?.spec != nil {
                outcomes.add(name.portRelay, try hosts.waitUntilPlaced(name.portRelay), hosts)
            }
        }
    }

    private func send(_ name: WorkloadName, _ hosts: DomainHosts) throws -> Bool {
        // The workload's port relay stops and starts with it.
        for part in [name.portRelay, name] {
            guard case .run(var spec, let isStopped, let turn)? = try hosts.order(of: part)?.subject else {
                continue
            }
            if isStopped, self == .restart {
                spec.noteClaims(
                    after: spec, wasStopped: true, at: UInt64(clamping: WallTime.current().milliseconds))
            }
            let next = self == .restart && part == name ? turn + 1 : turn
            try hosts.send(self == .remove ? .remove(part) : .run(spec, isStopped: self == .stop, turn: next))
        }
        return true
    }

    /// Chooses all homes before any order is sent, so that a refusal changes nothing.
    private static func earlierVersions(of specs: [WorkloadSpec], _ hosts: DomainHosts) throws
        -> [WorkloadSpec]
    {
        let earlier: [WorkloadSpec] = try ExclusiveHome.returning(
            specs.compactMap { later in
                try hosts.order(of: later.workload, former: true)?.spec.map { ($0, later) }
            },
            hosts)
        for line in ProtectionLoss.warnings(for: earlier, hosts.runner.paths) {
            Notices.send(Table.visible(line) + "\n")
        }
        return earlier
    }

    /// False if there is no earlier spec.
    private func goBack(to spec: WorkloadSpec?, _ hosts: DomainHosts) throws -> Bool {
        guard let spec, let last = try hosts.order(of: spec.workload),
            case .run(_, _, let turn) = last.subject
        else { return false }
        let name: WorkloadName = spec.workload
        // Roll the port relay back too, if it was changed with the workload.
        if let portRelay = try hosts.order(of: name.portRelay),
            portRelay.issuedAt + OrderChange.togetherDuration > last.issuedAt
        {
            try hosts.send(
                try hosts.order(of: name.portRelay, former: true)?.subject ?? .remove(name.portRelay))
        }
        try hosts.send(.run(spec, isStopped: false, turn: turn))
        return true
    }
}
