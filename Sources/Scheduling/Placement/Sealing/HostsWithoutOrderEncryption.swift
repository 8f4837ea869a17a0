// Tracks the hosts whose release predates encrypted deployment orders, and the workloads whose orders must be in plain text for
// those hosts.
//
// A host's status is unsigned, so a status alone never causes an order to be written in plain text. Signed data is required too:
// the host's own announcement, and the workload names in its issuer's certificate. So a host that pretends to run an old release
// exposes only orders that it may read anyway.

import Identity
import Primitives

package struct HostsWithoutOrderEncryption: Hashable, Sendable {
    /// Maps each host whose status shows a release without encrypted deployment orders to the workloads that the host has proved
    /// it may run.
    package private(set) var names: [String: [IdentityPattern]] = [:]
    private var living: Set<String> = []
    /// Whether this host's node process is from a release without encrypted deployment orders. Such a node doesn't report which
    /// workloads other hosts may run.
    package private(set) var hasEarlierNode = false

    package init() {}

    /// Finds the hosts in `others` that run a release without encrypted deployment orders. `known` contains the hosts that this
    /// host's node process has verified.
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

    /// Returns whether the workload's deployment orders must be written in plain text: for mesh's own workloads, and if a live
    /// host of an earlier release may run the workload.
    package func mustWriteOrdersUnencrypted(of name: WorkloadName) -> Bool {
        IdentityPattern.meshOwn.matches(name) || living.contains { isLegacyHostAuthorized($0, toRun: name) }
    }

    /// Returns whether the workload's orders that are already in plain text must stay so, because an unresponsive old host may
    /// come back.
    func mustLeaveOrdersUnencrypted(of name: WorkloadName) -> Bool {
        IdentityPattern.meshOwn.matches(name)
            || names.keys.contains { isLegacyHostAuthorized($0, toRun: name) }
    }

    /// Returns whether `host` runs a release that can't decrypt the workload's deployment orders, and those orders aren't kept in
    /// plain text. Such a host neither runs the workload's instances nor coordinates their placement.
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
