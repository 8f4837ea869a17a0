// The status of a sidecar's core, as the admin socket shows it.

import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct MeshStatus {
    package struct Peer {
        package var workload: PeerName
        package var link: LinkID
        package var state: String
        package var flows: Int
        package var path = SessionConnectionKind.direct
        package var obstacle: String?
    }

    /// An instance of a callee, with its load-balancing statistics.
    package struct CalleeInstance {
        package var instance: InstanceID
        package var link: LinkID
        package var version: String
        /// The host name from the issuer's certificate.
        package var host: String?
        package var zone: Zone?
        package var locality: InstanceProximity
        /// How long the instance takes to accept a connection and respond, or nil before its first response.
        package var latency: MonotonicTime.Duration?
        package var open: Int
        package var taken: UInt64
        /// The number of failed flows, and the number of times that the instance was excluded from load balancing.
        package var failed: UInt64
        package var pauses: UInt64
        /// Why the instance is temporarily excluded from load balancing.
        package var leftOut: String?
    }

    package struct CalleeStatus {
        package var instances: [CalleeInstance] = []
        package var target: PeerName
        package var address: IPAddress
        package var state: String
        package var verdicts: [PortAccessDecisions.Port]
    }

    /// The signed policy in force.
    package struct Policy {
        package var head: PolicyEpochAndHash
        /// The policy's mode, or nil before the first policy has arrived.
        package var mode: PolicyDocument.EnforcementMode?
        package var ruleCount: Int
        /// Whether the sidecar holds several concurrently signed policies, for example two with the same version number. They are
        /// enforced together until a new policy replaces them.
        package var isFrozen: Bool
        /// Whether connections within the mesh are blocked because this sidecar's certificate requires a policy version that the
        /// sidecar hasn't received yet.
        package var isBehind: Bool
        package var isOwnRevoked: Bool
        /// Whether the policy requires beacons (periodic signed messages that keep the policy fresh). `freshUntil` is when the
        /// latest beacon or the initial grace period expires, or nil if there is neither.
        package var asksForBeacons: Bool
        package var freshUntil: MonotonicTime?
    }

    package var peers: [Peer]
    package var calls: [CalleeStatus]
    package var flowCount: Int
    /// The status of the signed policy, or nil before the first certificate.
    package var policy: Policy?
}

extension SidecarCore {
    package var status: MeshStatus {
        MeshStatus(
            peers: links.keys.sorted().compactMap(peerStatus),
            calls: callees.keys.sorted().filter {
                !isOwnWorkloadWithInstanceAddresses($0) || hasPortVerdictsFromAnyInstance(of: $0)
            }.map(
                calleeStatus),
            flowCount: flows.count, policy: policyStatus)
    }

    private var policyStatus: MeshStatus.Policy? {
        guard let head = policyHead else { return nil }
        let document = exchange?.store.highestValidPolicy?.document
        return .init(
            head: head, mode: document?.mode, ruleCount: document?.ruleCount ?? 0,
            isFrozen: exchange?.store.hasConflict ?? false, isBehind: authorizer.lacksRequiredPolicy,
            isOwnRevoked: authorizer.isOwnCertificateRevoked,
            asksForBeacons: authorizer.policy?.requiresBeacons ?? false,
            freshUntil: authorizer.policy?.freshUntil)
    }

    /// The version number of the policy in force; 0 before the first policy arrives.
    package var policyEpoch: UInt64 { policyHead?.epoch ?? 0 }

    /// The signed policy in force, or the first of them if there are several. The sidecar saves this policy for its replacement.
    package var signedPolicy: SignedPolicy? { exchange?.store.current }

    /// The peer of each established session, with the sequence number of its trust bundle, if known.
    package var sessions: [(peer: SessionPeer, bundle: UInt64?)] {
        links.keys.sorted().compactMap { id in
            links[id].flatMap { link in link.session.map { ($0, link.peerBundle) } }
        }
    }

    private func peerStatus(_ id: LinkID) -> MeshStatus.Peer? {
        guard let link = links[id] else { return nil }
        switch link.phase {
        case .dialling(let name, _), .awaitingCallback(let name, _):
            return .init(workload: name, link: id, state: "dialing", flows: 0)
        case .diallingReplica:
            return .init(workload: PeerName(configuration.workload), link: id, state: "dialing", flows: 0)
        case .diallingSubscriber(let instance):
            let workload = channels.subscribers[instance]?.provider.certificate.identity?.workload
            return workload.map { .init(workload: PeerName($0), link: id, state: "dialing", flows: 0) }
        case .established:
            return link.peer.map {
                .init(
                    workload: $0.workload, link: id, state: "connected", flows: link.flows.count,
                    path: link.path, obstacle: link.obstacle)
            }
        }
    }

    func calleeStatus(_ name: PeerName) -> MeshStatus.CalleeStatus {
        let callee = callees[name]
        let state: String =
            if hasPortVerdictsFromAnyInstance(of: name) {
                "connected"
            } else if callee.map({ !$0.sessions.isEmpty || $0.providers.values.contains { $0.link != nil } })
                == true
            {
                "dialing"
            } else if callee?.isWanted == true {
                callee?.providers.isEmpty == false ? "retrying" : "not announced"
            } else {
                "not used yet"
            }
        return .init(
            instances: connectedInstanceStatuses(of: name),
            target: name, address: IPAddress(v4: callee?.address ?? 0), state: state,
            verdicts: mostPermissivePortVerdicts(of: name))
    }

    /// Returns a record with current byte counts for each live flow, in the order of the flows' handles.
    package func liveFlowRecords(at now: Now) -> [FlowRecord] {
        var copy = self
        copy.now = now
        copy.effects = []
        for id in flows.keys.sorted() { copy.emitFlowRecord(.open, flow: id, reason: nil) }
        return copy.effects.compactMap { effect in
            if case .record(let record) = effect { record } else { nil }
        }
    }
}
