// Links services that share a network but aren't applied together, so that each may call and accept the other. A service also
// learns the aliases of another project's services, unless its own project already uses those names.
//
// Before a project starts, the same links are added to the deployment orders of the other services, and their running sidecars
// apply them. A flow needs the permission of both ends, so a service that leaves a network loses access immediately.

import Applications
import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct SharedNetworkLinker {
    /// The workloads that belong to at least one compose network. Access rules are added only for these workloads.
    private let members: [WorkloadSpec]

    package init(_ specs: [WorkloadSpec]) {
        members = specs.filter { !$0.networks.isEmpty }.sorted { $0.workload < $1.workload }
    }

    /// Adds access rules to `configuration`, so that its workload may call and be called by each workload in `members` that
    /// shares one of `networks`.
    ///
    /// - Returns: the workloads in `members` that may call this workload, each with a network that the two share.
    @discardableResult
    package func addSharedNetworkAccessRules(
        _ configuration: inout WorkloadConfiguration, in networks: [ComposeNetworkMembership]
    )
        throws(PlanRefusal) -> [(WorkloadName, String)]
    {
        guard !members.isEmpty else { return [] }
        let own: WorkloadName = configuration.workload
        let before: WorkloadConfiguration = configuration
        let near: [WorkloadName] =
            [own] + configuration.calls.compactMap(\.target.local).filter { $0.namespace == own.namespace }
        var taken = Set(
            near.map(\.name) + configuration.names.map { MeshDNSNames.replacingUnderscores($0.name) })
        var callers: [(WorkloadName, String)] = []
        for member in members {
            let isSibling: Bool = member.workload.namespace == own.namespace
            let shared: [ComposeNetworkMembership] = member.networks.filter { theirs in
                networks.contains { isSibling ? $0.network == theirs.network : theirs.sharesNetwork($0) }
            }
            guard let theirs = shared.first, let ours = networks.first else { continue }
            if ours.accepts, theirs.calls {
                configuration.acceptAllPorts(from: member.workload)
                callers.append((member.workload, theirs.network))
            }
            guard ours.calls, theirs.accepts else { continue }
            if !configuration.calls.contains(where: { $0.target == member.workload }) {
                configuration.calls.append(.init(target: member.workload, port: nil))
            }
            // If the other service is in the same project, don't add its DNS aliases. The added names would restart this service
            // the next time that it is applied.
            for alias in isSibling ? [] : shared.flatMap(\.aliases)
            where taken.insert(MeshDNSNames.replacingUnderscores(alias.lowercased())).inserted {
                let name: NameAlias? = try? ConfigurationGrammar.parseNameAlias(
                    "\(alias)=\(member.workload)", namespace: own.namespace)
                if let name { configuration.names.append(name) }
            }
        }
        if configuration != before, let excess = configuration.contradictions().first {
            throw .invalid(
                "\(own) shares its networks with too many services: \(excess.error.what)",
                fix: "divide them into several networks", exitCode: 2)
        }
        return callers
    }

    /// Lets `workloads` and their project's other deployed services call each other if they share a network. The other services
    /// are those that the command doesn't change, such as services of another compose profile or file.
    ///
    /// - Parameter removed: the services that the command removes.
    static func allowCallsWithDeployedServices(
        _ workloads: inout [WorkloadToApply], excluding removed: [WorkloadName] = [],
        _ draft: ChangePlanBuilder
    ) throws(PlanRefusal) {
        let links = SharedNetworkLinker(workloads.map(\.spec))
        let namespaces = Set(links.members.map(\.workload.namespace))
        let excluded = Set(workloads.map(\.spec.workload) + removed)
        let siblings = SharedNetworkLinker(
            draft.facts.specs.filter {
                namespaces.contains($0.workload.namespace) && !excluded.contains($0.workload)
            })
        for index in workloads.indices {
            let networks: [ComposeNetworkMembership] = workloads[index].spec.networks
            try siblings.addSharedNetworkAccessRules(&workloads[index].configuration, in: networks)
        }
        try links.planNetworkRuleUpdates(for: siblings.members.map(\.workload), draft)
    }

    /// Plans an update of each deployed workload in `neighbours` that lacks access rules for the workloads that share its networks.
    func planNetworkRuleUpdates(for neighbours: [WorkloadName], _ draft: ChangePlanBuilder)
        throws(PlanRefusal)
    {
        for name in neighbours {
            guard
                let scope = DeploymentOrderScope.allCases.first(where: {
                    draft.facts[$0]?.orders[name] != nil
                }),
                case .run(var spec, let isStopped, let turn)? = draft.plannedOrderSubject(of: name, in: scope),
                let before = spec.decodedConfiguration
            else { continue }
            var after: WorkloadConfiguration = before
            try addSharedNetworkAccessRules(&after, in: spec.networks)
            guard after != before else { continue }
            let isSibling: Bool = members.contains { $0.workload.namespace == name.namespace }
            guard isStopped || canReplaceDeploymentOrder(spec, in: scope, draft),
                scope == .host || draft.facts.mayDeployDomainWide(name)
            else {
                // Don't tell the user to apply a job of the same project again, because a finished job needs no access rules.
                if isSibling, spec.job.isDeclared { continue }
                draft.plan.notes.append(
                    "note: \(name) joins this project's network when it is next applied: mesh apply "
                        + "\(spec.source)"
                )
                continue
            }
            if !isSibling { draft.plan.linked.append(name) }
            spec.statedLaunchVersion = spec.launchVersion
            (spec.compiled, spec.configuration) = (
                after.encoded(), Array(ConfigYAMLWriter.configFileText(after).utf8) + spec.saltLine
            )
            var order = PlannedDeploymentOrder(
                name, .run(spec, isStopped: isStopped, turn: turn), because: "shares a network")
            // Preserve the stored previous deployment order, so that `mesh rollback` still undoes the workload's own last change.
            order.former = .unchanged
            order.isUnstarted = draft.facts[scope]?.orders[name]?.isUnstarted == true
            draft.addDeploymentOrders([order], in: scope)
            guard !isStopped, !spec.schedule.isSet else { continue }
            var state = WorkloadStartWait(name, scope, .linked)
            state.version = spec.versionHash(restartCount: turn)
            draft.add(.awaitState(state))
        }
    }

    /// Returns whether the workload's deployment order can be safely replaced: false while a change may still be rolled back
    /// automatically, or if a new order would restart a program that has exited.
    private func canReplaceDeploymentOrder(
        _ spec: WorkloadSpec, in scope: DeploymentOrderScope, _ draft: ChangePlanBuilder
    )
        -> Bool
    {
        guard let facts = draft.facts[scope],
            draft.queryPreviousDeploymentOrder(of: spec.workload, in: scope)?.issuedAt
                != facts.orders[spec.workload]?.fallbackTime
        else { return false }
        if spec.schedule.isSet { return true }
        let running: [PlacedInstance] = facts.placer.rolloutProgress(of: spec.workload, in: scope).running
        return !running.isEmpty && running.allSatisfy { $0.claim.standing == .ready }
    }
}

extension WorkloadConfiguration {
    package mutating func acceptAllPorts(from caller: WorkloadName) {
        if !accepts.contains(where: { $0.from == caller.pattern }) {
            accepts.append(.init(from: caller.pattern, ports: []))
        }
    }
}
