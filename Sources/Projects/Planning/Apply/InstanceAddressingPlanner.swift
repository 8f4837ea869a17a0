// Decides which workloads get a separate virtual address for each instance. Also chooses the salt from which the instances'
// addresses are derived.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Primitives
import Workloads

struct InstanceAddressingPlanner {
    private let draft: ChangePlanBuilder
    private let applied: [WorkloadSpec]
    /// The directory of virtual addresses. The planner requests it only when an address salt has to be chosen.
    private lazy var book: VirtualAddressDirectory? = {
        guard case .addressBook(var book)? = draft.answerOrRecordQuery(.addressBook) else { return nil }
        let current = Set(draft.facts.specs.map(\.workload))
        for spec in applied where !current.contains(spec.workload) { book?.add(spec) }
        return book
    }()

    init(applied: [WorkloadSpec], _ draft: ChangePlanBuilder) {
        self.draft = draft
        self.applied = applied
    }

    mutating func assignSharedOrInstanceAddresses(
        to workload: inout WorkloadToApply, previousSpec former: WorkloadSpec?, in scope: DeploymentOrderScope
    ) {
        let hosts: [HostStatusAndLiveness] = scope == .domain ? draft.facts.domain?.view.hosts ?? [] : []
        let name: WorkloadName = workload.spec.workload
        let isSeveral: Bool = workload.spec.placement.mayHaveSeveralInstances && !workload.spec.schedule.isSet
        // If an earlier release deployed the workload, its instances by default keep sharing one address, because a file such as
        // pg_hba.conf may list that address.
        let isEarlier: Bool = former != nil && former?.addressing == nil
        guard
            let isWanted = workload.hasInstanceAddresses
                ?? (workload.compose == nil || isEarlier ? nil : true)
        else {
            if isSeveral, workload.compose != nil {
                draft.plan.notes.append(
                    "note: the instances of \(name) share one address, as under the release that "
                        + "first deployed it;"
                        + " instance-addresses: true gives each its own (docs/guides/networking.md)")
            }
            return
        }
        workload.spec.addressing = .shared
        let salt: UInt16? = former?.addressing?.salt
        guard isWanted, salt != nil || isSeveral else { return }
        if salt == nil, let host = hosts.first(where: { $0.hostStatus.details.lineages == nil }) {
            draft.plan.notes.append(
                "note: the instances of \(name) share one address, since \(host.hostStatus.host) runs an earlier release;"
                    + " apply it again after mesh upgrade")
            return
        }
        workload.spec.addressing = .own(
            salt: book?.chooseInstanceAddressSalt(for: workload.spec, preferring: salt) ?? salt ?? 0,
            listNames: workload.compose?.listNames ?? [])
        book?.add(workload.spec)
        // Add rules for calling the workload's own name only if the workload is a server. In another workload, such a rule could
        // make the name resolve to the other instances, as it does for `mesh run` (see `callsOwnInstances`).
        guard workload.configuration.isServer else { return }
        let calls: [WorkloadConfiguration.OutboundAccessRule] = workload.configuration.calls
        let own: [WorkloadConfiguration.OutboundAccessRule] = (workload.compose?.ownCalls ?? []).filter {
            !calls.contains($0)
        }
        if calls.count + own.count <= Limits.configurationListMaximum { workload.configuration.calls += own }
    }
}
