// A sidecar's view of one other workload, as `mesh ping` shows it.

import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct PeerWorkloadStatus: Sendable {
    /// A port, and whether both ends currently allow connections to it.
    package struct PortAccess: Hashable, Sendable {
        package let port: ServicePort
        package let verdict: PortAccessDecisions.AccessDecision
        package let rule: String
    }

    package struct SessionStatus: Sendable {
        package let link: LinkID
        /// Whether this side initiated the session.
        package let isInitiator: Bool
        package let age: MonotonicTime.Duration
        package let certificate: Certificate
        package let flowCount: Int
        /// Whether the peer has reported the same policy version (head) as this sidecar, or any head if it is in another pool.
        package let isHeadEqual: Bool
        package let path: SessionConnectionKind
        /// The reason why the session isn't a direct connection. Nil unless this sidecar opened the session to call the peer.
        package let obstacle: String?
    }

    /// An announced instance that has no session with this sidecar.
    package struct UnconnectedInstance: Sendable {
        package let instance: InstanceID
        package let version: String
        package let host: String?
        package let zone: Zone?
        package let why: String
    }

    /// Whether this workload's `calls` setting lists the peer.
    package let isCalled: Bool
    /// The state of the connection to the peer, such as `connected`, worded as in the sidecar's `GET /status` response.
    package let state: String
    /// The endpoints of all announced instances.
    package let endpoints: [Endpoint]
    package let session: SessionStatus?
    /// The callee's connected and unconnected instances.
    package let instances: [MeshStatus.CalleeInstance]
    package let unconnected: [UnconnectedInstance]
    /// Whether initial discovery of the instances is over.
    package let isSettled: Bool
    /// The callee's ports and whether this workload may call each, or nil until the callee has sent its access decisions.
    package let outbound: [PortAccess]?
    /// The ports that this workload serves, and whether the peer may call each.
    package let inbound: [PortAccess]
    /// Why the last dial failed while the callee had no session; nil once there is a session.
    package let problem: String?
}

extension SidecarCore {
    /// Returns what this sidecar knows about the workload `name`, or nil if `name` is this sidecar's own workload.
    package func peerWorkloadStatus(of written: PeerName, at now: Now) -> PeerWorkloadStatus? {
        let name: PeerName = resolved(written)
        guard name != configuration.workload else { return nil }
        var asked = self
        asked.now = now
        let callee = callees[name]
        let link =
            callee?.sessions.first { !instanceAllowsNoPorts(onSession: $0) } ?? callee?.sessions.first
            ?? links.keys.sorted().first { links[$0]?.peer?.workload == name }
        let isStated = link.map { links[$0]?.verdicts != nil } == true && callee != nil
        return PeerWorkloadStatus(
            isCalled: callee != nil,
            state: callee == nil ? (link == nil ? "not connected" : "connected") : calleeStatus(name).state,
            endpoints: (callee?.providers.values.flatMap(\.announcement.endpoints) ?? [])
                .sorted { $0.description < $1.description },
            session: link.flatMap { asked.sessionStatus($0) },
            instances: asked.connectedInstanceStatuses(of: name),
            unconnected: asked.unconnectedInstances(of: name),
            isSettled: callee?.isSettled ?? true,
            outbound: isStated ? link.map { asked.outboundPorts(of: name, on: $0) } : nil,
            inbound: servedPorts.sorted().map { port in
                let decision =
                    link.map { asked.authorizeFlow(.inbound, name, port, on: $0) }
                    ?? authorizer.authorizeInboundByConfig(from: name, port: port)
                return PeerWorkloadStatus.PortAccess(
                    port: port, verdict: decision.isAllowed ? .allow : .deny, rule: decision.rule)
            }, problem: callee?.problem ?? (link == nil ? name.pool.flatMap(obstacle(to:)) : nil))
    }

    private func sessionStatus(_ id: LinkID) -> PeerWorkloadStatus.SessionStatus? {
        guard let link = links[id], let session = link.session else { return nil }
        return PeerWorkloadStatus.SessionStatus(
            link: id, isInitiator: session.isInitiator, age: now.monotonic - link.establishedAt,
            certificate: session.certificate, flowCount: link.flows.count,
            isHeadEqual: link.peer?.head.map { session.pool != nil || authorizer.policyHeads.contains($0) }
                ?? false, path: link.path,
            obstacle: link.obstacle)
    }

    /// Returns the callee's access decision for each port, overridden by any local denial.
    private func outboundPorts(of name: PeerName, on link: LinkID) -> [PeerWorkloadStatus.PortAccess] {
        (links[link]?.verdicts?.ports ?? []).map { stated in
            let decision = authorizeFlow(.outbound, name, stated.port, on: link)
            return PeerWorkloadStatus.PortAccess(
                port: stated.port, verdict: decision.isAllowed ? stated.verdict : .deny,
                rule: decision.isAllowed ? "\(decision.rule); callee: \(stated.rule)" : decision.rule)
        }
    }
}
