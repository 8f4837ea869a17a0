// Checks this host's reachability: whether others can connect to it, and how its workloads are called if they can't.

import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

enum ReachChecks {
    /// Nothing where no other host is met.
    static func findings(_ paths: MeshPaths) -> [Finding] {
        guard let status = status(paths) else { return [] }
        return [finding(status)] + (status.internet.map { [$0.finding] } ?? [])
    }

    /// The node's status, if it runs and contacts other hosts.
    static func status(_ paths: MeshPaths) -> NodeStatus? {
        guard FileStatus(paths.nodeConfigurationFile) != nil, let client = try? NodeQuery(paths) else {
            return nil
        }
        client.send(.status)
        guard case .message(.status(let status)) = client.receive(within: 2) else { return nil }
        return status
    }

    /// A third host reports both hosts as up, but no path connects them.
    private static func partition(_ status: NodeStatus, _ subject: String) -> Finding {
        let names = status.unlinked.joined(separator: ", ")
        let ways = status.relays.map(\.description).joined(separator: " and ")
        return .note(
            subject,
            "this host and \(names) don't reach each other: "
                + (ways.isEmpty
                    ? "no host passes calls on between them"
                    : "calls between them go through other hosts, such as \(ways)"),
            fix:
                "for the direct way, let 7400/tcp through between them, or give both an address of one family"
        )
    }

    static func finding(_ status: NodeStatus) -> Finding {
        let subject = "calls from other hosts"
        let seen = status.seenAt.map { ", which is behind a router at \($0.address)" } ?? ""
        switch status.isReachable {
        case true? where !status.unlinked.isEmpty: return partition(status, subject)
        case true?: return .ok(subject, "they connect to this one")
        case nil: return .ok(subject, "no other host has tried to connect to this one yet")
        case false?: break
        }
        let fix = "for the direct way, let the port of listen in (7400/tcp), here or at the router"
        guard !status.relays.isEmpty else {
            return .note(
                subject,
                "they can't connect to this one\(seen), and no host passes calls on: only hosts that this one can"
                    + " connect to reach programs here",
                fix: fix + "; or let a host join that all can connect to")
        }
        return .note(
            subject,
            "they can't connect to this one\(seen): programs here call back, or are called through "
                + status.relays.map(\.description).joined(separator: " and "), fix: fix)
    }
}
