// Hosts of the release before sealed orders, and the workloads whose orders go in plain text for their sake.
//
// A host's status is unsigned, so it can only narrow this. The reason for plain text is always signed: the host's own
// announcement, and the names in its issuer's certificate. A host that pretends to be old so uncovers only what it may read.

import Identity
import Primitives

package struct EarlierHosts: Hashable, Sendable {
    /// Each host whose status is of that release, with the names that it has proved it may run.
    package private(set) var names: [String: [IdentityPattern]] = [:]
    private var living: Set<String> = []
    /// This host's node is of that release, and doesn't tell what other hosts may run.
    package private(set) var hasEarlierNode = false

    package init() {}

    /// - Parameter known: as this host's node has verified them.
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

    /// Whether its orders are to be written in plain text.
    package func needPlainText(of name: WorkloadName) -> Bool {
        IdentityPattern.meshOwn.matches(name) || living.contains { mayRun($0, name) }
    }

    /// Whether plain text that is in the store already stays there, since a silent host may come back.
    func keepPlainText(of name: WorkloadName) -> Bool {
        IdentityPattern.meshOwn.matches(name) || names.keys.contains { mayRun($0, name) }
    }

    /// Whether a host doesn't hear of a workload's orders. It neither gets instances then, nor finds places for them.
    package func isUnaware(_ host: String, of name: WorkloadName) -> Bool {
        names[host] != nil && !keepPlainText(of: name)
    }

    private func mayRun(_ host: String, _ name: WorkloadName) -> Bool {
        names[host]?.contains { $0.matches(name) } == true
    }
}

extension HostStatus {
    package var isOfEarlierRelease: Bool { details.instances == nil }
}
