// Checks this host's reachability: whether others can connect to it, and how its workloads are called if they can't.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

enum ReachabilityChecks {
    /// Returns the reachability findings, or none if the node has no config file or doesn't respond.
    static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        guard let status = nodeStatus(paths) else { return [] }
        return [reachabilityFinding(status)] + (status.internet.map { [$0.finding] } ?? [])
    }

    /// Returns the node's status, or nil if the node has no config file or doesn't respond within 2 seconds.
    static func nodeStatus(_ paths: MeshPaths) -> NodeStatus? {
        guard FileStatus(paths.nodeConfigurationFile) != nil, let client = try? NodeQueryConnection(paths)
        else {
            return nil
        }
        client.send(.status)
        guard case .message(.status(let status)) = client.receive(within: 2) else { return nil }
        return status
    }

    /// Reports hosts that a third host sees as up, but that have no direct connection with this host.
    private static func partitionFinding(_ status: NodeStatus, _ subject: String) -> CheckFinding {
        let names = status.unlinked.joined(separator: ", ")
        let ways = status.relays.map(\.description).joined(separator: " and ")
        return .note(
            subject,
            "this host and \(names) cannot reach each other: "
                + (ways.isEmpty
                    ? "no host relays connections between them"
                    : "connections are relayed through other hosts, such as \(ways)"),
            fix: "for direct connections, allow 7400/tcp between them, or give both an address of the "
                + "same IP version"
        )
    }

    static func reachabilityFinding(_ status: NodeStatus) -> CheckFinding {
        let subject = "calls from other hosts"
        let seen = status.seenAt.map { ", which is behind a router at \($0.address)" } ?? ""
        switch status.isReachable {
        case true? where !status.unlinked.isEmpty: return partitionFinding(status, subject)
        case true?: return .ok(subject, "other hosts can connect to this host")
        case nil: return .ok(subject, "no other host has tried to connect to this host yet")
        case false?: break
        }
        let fix = "for direct connections, open the listen port (7400/tcp) on this host or its router"
        guard !status.relays.isEmpty else {
            return .note(
                subject,
                "other hosts can't connect to this host\(seen), and no relay is available: programs here "
                    + "are reachable only from hosts that this host can connect to",
                fix: fix + "; or add a host that all hosts can connect to")
        }
        return .note(
            subject,
            "other hosts can't connect to this host\(seen): programs here call back, or are called through "
                + status.relays.map(\.description).joined(separator: " and "), fix: fix)
    }
}
