// Callers of a project's services that its file doesn't start: services of other projects in the same network, and `mesh run`.
//
// Theory of operation
//
//   Each spec names its networks. `mesh apply` links its services with those of other projects' orders: each calls and accepts
//   the other, and knows its names unless its own project has them. Before they start, it adds the same links to those orders, which running
//   sidecars take over. A flow needs both ends, so a service that leaves a network is out of it at once.

import Applications
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct SharedNetworks {
    private struct Member {
        let workload: WorkloadName
        let networks: [NetworkMembership]
    }

    /// The workloads of the plan, with their links.
    private(set) var workloads: [ComposeWorkload]
    /// Specs of other projects that are linked with some of them.
    private var others: [WorkloadSpec] = []
    /// For `mesh plan`: the callers from other projects.
    package private(set) var report = ""

    init(_ plan: ComposePlan, in paths: MeshPaths) throws(CommandError) {
        workloads = plan.workloads
        let specs = StoredOrders.specs(in: paths)
        let own = Dictionary(grouping: workloads.flatMap(\.networks), by: \.network)
        others = specs.values.filter { spec in
            spec.workload.namespace != plan.namespace
                && spec.networks.contains { theirs in
                    own[theirs.network]?.contains(where: theirs.meets) == true
                }
        }.sorted { $0.workload < $1.workload }
        let members = others.map { Member(workload: $0.workload, networks: $0.networks) }
        let dormant = plan.dormantServices
        var table = Table(["WORKLOAD", "CALLER FROM ANOTHER PROJECT", "NETWORK", ""])
        var hasCallers = false
        for index in workloads.indices {
            var configuration = workloads[index].configuration
            let networks = workloads[index].networks
            SharedNetworks.admitRuns(to: &configuration, networks, dormant)
            let known = members.isEmpty ? [] : specs[configuration.workload]?.typed?.accepts ?? []
            for (caller, network) in try SharedNetworks.link(&configuration, networks, with: members) {
                let isNew = !known.contains { $0.from.matches(caller) }
                table.add([
                    configuration.workload.description, caller.description, network, isNew ? "new" : "",
                ])
                hasCallers = true
            }
            workloads[index].configuration = configuration
        }
        if hasCallers { report = table.text }
    }

    private static func accept(_ caller: WorkloadName, _ configuration: inout WorkloadConfiguration) {
        if !configuration.accepts.contains(where: { $0.from == caller.pattern }) {
            configuration.accepts.append(.init(from: caller.pattern, ports: []))
        }
    }

    /// `mesh run` starts services of any profile. A service that accepts nobody would not even be found by its own runs.
    private static func admitRuns(
        to configuration: inout WorkloadConfiguration, _ networks: [NetworkMembership],
        _ dormant: [String: [WorkloadName]]
    ) {
        guard networks.contains(where: \.accepts) else { return }
        // Room stays for the gateway and a port relay.
        for caller in networks.flatMap({ dormant[$0.network] ?? [] })
        where configuration.accepts.count + 2 < Limits.configurationListMaximum {
            accept(caller, &configuration)
        }
        if configuration.accepts.isEmpty { accept(configuration.workload, &configuration) }
    }

    /// - Returns: the callers, each with a network that both are in.
    @discardableResult
    private static func link(
        _ configuration: inout WorkloadConfiguration, _ networks: [NetworkMembership], with members: [Member]
    ) throws(CommandError) -> [(WorkloadName, String)] {
        guard !members.isEmpty else { return [] }
        let own = configuration.workload
        let before = configuration
        let near = [own] + configuration.calls.map(\.target).filter { $0.namespace == own.namespace }
        var taken = Set(near.map(\.name) + configuration.names.map { MeshNames.dashed($0.name) })
        var callers: [(WorkloadName, String)] = []
        for member in members {
            let shared = member.networks.filter { networks.contains(where: $0.meets) }
            guard let theirs = shared.first, let ours = networks.first else { continue }
            if ours.accepts, theirs.calls {
                accept(member.workload, &configuration)
                callers.append((member.workload, theirs.network))
            }
            guard ours.calls, theirs.accepts else { continue }
            if !configuration.calls.contains(where: { $0.target == member.workload }) {
                configuration.calls.append(.init(target: member.workload, port: nil))
            }
            for alias in shared.flatMap(\.aliases)
            where taken.insert(MeshNames.dashed(alias.lowercased())).inserted {
                let name = try? ConfigurationGrammar.knownName(
                    "\(alias)=\(member.workload)", namespace: own.namespace)
                if let name { configuration.names.append(name) }
            }
        }
        if configuration != before, let excess = configuration.contradictions().first {
            throw CommandError(
                "\(own) shares its networks with too many services: \(excess.error.what)",
                fix: "divide them into several networks", exitCode: 2)
        }
        return callers
    }
}

// MARK: - The orders of other projects

extension SharedNetworks {
    /// Adds the links to this project's services.
    ///
    /// - Returns: a note for each workload that lacked them.
    package func tell(_ directories: MeshDirectories, isDryRun: Bool) throws -> [String] {
        guard !others.isEmpty, let runner = try RunnerClient.connectIfWorkloadsExist(directories) else {
            return []
        }
        let scopes = [DomainHosts(own: runner), try DomainHosts(runner)].compactMap { $0 }
        let members = workloads.map { Member(workload: $0.configuration.workload, networks: $0.networks) }
            .sorted { $0.workload < $1.workload }
        var notes: [String] = []
        for name in others.map(\.workload) {
            guard let hosts = try scopes.first(where: { try $0.order(of: name)?.spec != nil }),
                let order = try hosts.order(of: name),
                case .run(var spec, let isStopped, let turn) = order.subject,
                let before = spec.typed
            else { continue }
            var after = before
            try SharedNetworks.link(&after, spec.networks, with: members)
            guard after != before else { continue }
            guard try isStopped || SharedNetworks.mayChange(order, spec, hosts),
                hosts.scope == .host || hosts.mayOperate(name)
            else {
                notes.append(
                    "note: \(name) shares a network with this project from its next apply on: mesh apply \(spec.source)"
                )
                continue
            }
            notes.append(
                "note: \(name) \(isDryRun ? "would share" : "now shares") a network with this project")
            if isDryRun { continue }
            spec.statedLaunchVersion = spec.launchVersion
            (spec.compiled, spec.configuration) = (
                after.encoded(), Array(YAMLText.file(after).utf8) + spec.saltLine
            )
            // `mesh rollback` still leads to the version before its own last change.
            let former = try hosts.ask(.formerOrder(name))
            try hosts.send(.run(spec, isStopped: isStopped, turn: turn))
            if case .order(let bytes?) = former { _ = try? hosts.ask(.placeFormer(bytes)) }
            if !isStopped, !spec.schedule.isSet {
                _ = try hosts.waitUntilPlaced(name, version: spec.version(turn: turn))
            }
        }
        return notes
    }

    /// Not while a change is on trial, and not where the order would start a program again that has ended.
    private static func mayChange(_ order: PlacementOrder, _ spec: WorkloadSpec, _ hosts: DomainHosts) throws
        -> Bool
    {
        guard try hosts.order(of: spec.workload, former: true)?.issuedAt != order.fallbackTime else {
            return false
        }
        if spec.schedule.isSet { return true }
        let running = try hosts.view().progress(of: spec.workload, in: hosts.scope).running
        return !running.isEmpty && running.allSatisfy { $0.claim.standing == .ready }
    }
}
