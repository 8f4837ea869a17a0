// Tracks the hosts whose release predates encrypted deployment orders, and the workloads whose orders must be in plain text for
// those hosts.
//
// A host's status is unsigned, so a status alone doesn't cause an order to be written in plain text. Signed data is required
// too: the host's own announcement, and the workload names in its issuer's certificate. So a host that pretends to run an old
// release exposes only orders that it may read anyway. The exception is a local node of an earlier release (`hasEarlierNode`).
// The status of any host that this node knows is then believed, and that host is assumed to run any workload.

import Identity
import Primitives

package struct HostsWithoutOrderEncryption: Hashable, Sendable {
    /// The hosts whose reported release can't decrypt deployments. Each host maps to the name patterns of the workloads that it
    /// has proved it may run. If `hasEarlierNode` is set, a host that the node knows maps to all workloads.
    package private(set) var names: [String: [IdentityPattern]] = [:]
    private var living: Set<String> = []
    /// Whether this host's `mesh-node` process is from a release that predates encrypted deployments. Such a process doesn't
    /// report which workloads other hosts may run.
    package private(set) var hasEarlierNode = false

    package init() {}

    /// Finds the hosts in `others` whose release can't decrypt deployments. `known` contains the hosts that the local `mesh-node`
    /// process has verified.
    package init(_ others: [(hostStatus: HostStatus, isAlive: Bool)], known: [String: KnownHost], own: String)
    {
        hasEarlierNode = known[own]?.readsSealedOrders == false
        for (hostStatus, isAlive) in others where hostStatus.isOfEarlierRelease && hostStatus.host != own {
            let proved: [IdentityPattern]? = known[hostStatus.host].map {
                hasEarlierNode ? [.everything] : $0.readsSealedOrders ? [] : $0.names
            }
            names[hostStatus.host] = proved ?? []
            if isAlive { living.insert(hostStatus.host) }
        }
    }

    /// Returns whether the workload's deployments must be written in plain text. That is the case for mesh's own workloads, and
    /// for a workload that may run on a live host whose release can't decrypt deployments.
    package func mustWriteOrdersUnencrypted(of name: WorkloadName) -> Bool {
        IdentityPattern.meshOwn.matches(name) || living.contains { isLegacyHostAuthorized($0, toRun: name) }
    }

    /// Returns whether the workload's existing plain-text deployments must stay unencrypted. Unlike `mustWriteOrdersUnencrypted`,
    /// this also counts unresponsive hosts of earlier releases, because such a host may come back.
    func mustLeaveOrdersUnencrypted(of name: WorkloadName) -> Bool {
        IdentityPattern.meshOwn.matches(name)
            || names.keys.contains { isLegacyHostAuthorized($0, toRun: name) }
    }

    /// Returns whether `host` is shut out of the workload because its release can't decrypt deployments, and this workload's
    /// deployments aren't left in plain text. Such a host neither runs the workload's instances nor decides where they run.
    package func isLockedOutByEncryption(host: String, workload name: WorkloadName) -> Bool {
        names[host] != nil && !mustLeaveOrdersUnencrypted(of: name)
    }

    private func isLegacyHostAuthorized(_ host: String, toRun name: WorkloadName) -> Bool {
        names[host]?.contains { $0.matches(name) } == true
    }
}

extension HostStatus {
    package var isOfEarlierRelease: Bool { details.instances == nil }
}
