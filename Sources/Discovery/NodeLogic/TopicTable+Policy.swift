// Distribution of the signed policy through a node: it arrives from clients and other nodes, and is forwarded to all of them.
//
// The node doesn't evaluate the policy's rules. It verifies, stores and forwards the newest policy, so that a starting sidecar
// finds it on its own host, and a host normally downloads each policy once. A client receives policy messages once it has
// registered, or has sent a policy message itself, as `mesh policy apply` does.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    enum PolicyExchangePeer: Hashable, Sendable {
        case client(ClientConnectionID)
        case neighbour(NeighbourConnectionID)
    }

    /// The newest valid signed policy that this node holds.
    package var signedPolicy: SignedPolicy? { policy?.store.highestValidPolicy }

    /// The second-newest policy that this node holds, if there is one. Several policies are held if, for example, they were
    /// signed concurrently.
    package var concurrentPolicy: SignedPolicy? { policy?.store.firstConcurrentPolicy }

    /// All held policies, the newest first.
    package var signedPolicies: [SignedPolicy] { policy?.store.policies ?? [] }

    /// The superseded policies that this node retains. Such a policy may apply again if its successor's signing key is revoked.
    package var replacedPolicies: [SignedPolicy] { policy?.store.replaced ?? [] }

    package mutating func loadSavedSupersededPolicy(_ bytes: [UInt8]) {
        if let bundle { policy?.decodeAndRestoreReplacedPolicy(bytes, bundle: bundle) }
    }

    mutating func setTrustBundleForPolicies(_ bundle: TrustBundle) {
        self.bundle = bundle
        if policy == nil || policy?.store.domain != bundle.id {
            policy = PolicyExchange(domain: bundle.id, keepsReplaced: true)
            hasNewPolicy = true
        }
        policy?.clearRejectedPolicies()
    }

    /// Restores a policy that an earlier node saved.
    mutating func restorePolicy(_ bytes: [UInt8], effects: inout [Effect]) {
        guard let bundle, policy != nil else { return }
        handlePolicyEvents(
            policy?.receiveCompletePolicy(bytes, from: nil, bundle: bundle) ?? [], effects: &effects)
    }

    mutating func handlePolicyMessage(
        _ message: PolicyMessage, from client: ClientConnectionID, at now: Now, effects: inout [Effect]
    ) {
        clients[client]?.hearsPolicy = true
        handlePolicyMessage(message, from: .client(client), at: now, effects: &effects)
    }

    mutating func handlePolicyMessage(
        _ message: PolicyMessage, from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        handlePolicyMessage(message, from: .neighbour(neighbour), at: now, effects: &effects)
    }

    private mutating func handlePolicyMessage(
        _ message: PolicyMessage, from peer: PolicyExchangePeer, at now: Now, effects: inout [Effect]
    ) {
        guard let bundle else {
            return sendPolicyRefusal("this node has no trust domain yet", to: peer, effects: &effects)
        }
        let partBytes =
            if case .neighbour = peer { Limits.policyPartBytesBetweenNodes } else {
                Limits.policyPartBytesMaximum
            }
        let events = policy?.handle(message, from: peer, partBytes: partBytes, bundle: bundle, at: now) ?? []
        handlePolicyEvents(events, effects: &effects)
    }

    mutating func removePolicyPeer(_ peer: PolicyExchangePeer, at now: MonotonicTime, effects: inout [Effect])
    {
        handlePolicyEvents(policy?.removePeer(peer, at: now) ?? [], effects: &effects)
    }

    mutating func handlePolicyDeadline(at now: MonotonicTime, effects: inout [Effect]) {
        handlePolicyEvents(policy?.handleFetchTimeout(at: now) ?? [], effects: &effects)
    }

    /// Sends a new client the version number and hash of each current policy, and the signed policy heartbeat if there is one.
    mutating func sendInitialPolicyMessages(_ client: ClientConnectionID, effects: inout [Effect]) {
        clients[client]?.hearsPolicy = true
        for message in policy?.openingMessages ?? [] { effects.append(.send(client, .policy(message))) }
    }

    func sendInitialPolicyMessages(_ neighbour: NeighbourConnectionID, effects: inout [Effect]) {
        for message in policy?.openingMessages ?? [] { effects.append(.tell(neighbour, .policy(message))) }
    }

    /// Returns the messages to send to a host that the policy has removed from the domain. Such a host may fetch the policy and
    /// nothing else.
    ///
    /// - Parameter message: the last message from that host; nil if the host has just connected.
    package func policyMessagesForRemovedHost(after message: NodeMessage?) -> [NodeMessage] {
        guard let policy else { return [] }
        switch message {
        case nil: return policy.store.heads.map { .policy(.head($0)) }
        case .policy(.request(let head, let offset))?:
            return policy.policyPartMessages(
                for: head, from: Int(offset), partBytes: Limits.policyPartBytesBetweenNodes
            )
            .compactMap { if case .beacon = $0 { nil } else { NodeMessage.policy($0) } }
        default: return []
        }
    }

    // MARK: Handling policy exchange events

    private mutating func handlePolicyEvents(
        _ events: [PolicyExchange<PolicyExchangePeer>.Event], effects: inout [Effect]
    ) {
        for event in events {
            switch event {
            case .send(.client(let client), let message): effects.append(.send(client, .policy(message)))
            case .send(.neighbour(let neighbour), let message):
                effects.append(.tell(neighbour, .policy(message)))
            // `toBeRead` asks for a policy to be parsed off the event loop, and never occurs in a node. A node parses policies on
            // its event loop, because that loop carries no workload traffic that parsing could delay.
            case .toBeRead: break
            case .adopted(let signed):
                effects.append(.log(.notice, "received policy \(signed.head)"))
                persistAndAnnouncePolicy(signed, effects: &effects)
            case .conflict(let signed):
                let held = policy?.store.policies ?? []
                let heads = held.map(\.head.description).joined(separator: " and ")
                let isPlain = held.allSatisfy(\.document.hasLedger)
                effects.append(
                    .log(
                        isPlain ? .notice : .error,
                        isPlain
                            ? "concurrently signed policies all apply until the next policy: \(heads)"
                            : "two policies with the same epoch conflict: \(heads)"))
                persistAndAnnouncePolicy(signed, effects: &effects)
            case .beacon(let bytes, let sender):
                broadcastPolicyMessages([.beacon(bytes)], except: sender, effects: &effects)
            case .refused(let error, let peer):
                effects.append(.log(.warning, "policy refused: \(error)"))
                if let peer { sendPolicyRefusal("\(error)", to: peer, effects: &effects) }
            }
        }
    }

    private mutating func persistAndAnnouncePolicy(_ signed: SignedPolicy, effects: inout [Effect]) {
        effects.append(.persistPolicy(signed.encoded))
        forgetRevokedHosts(effects: &effects)
        hasNewPolicy = true
        broadcastPolicyMessages(policy?.store.heads.map { .head($0) } ?? [], except: nil, effects: &effects)
    }

    private func broadcastPolicyMessages(
        _ messages: [PolicyMessage], except sender: PolicyExchangePeer?, effects: inout [Effect]
    ) {
        let hearing = clients.filter { $0.value.hearsPolicy && sender != .client($0.key) }.keys
        for message in messages {
            for client in hearing.sorted(by: { $0.number < $1.number }) {
                effects.append(.send(client, .policy(message)))
            }
            for neighbour in sortedNeighbours + guests.connections(where: { _ in true })
            where sender != .neighbour(neighbour) {
                effects.append(.tell(neighbour, .policy(message)))
            }
        }
    }

    /// Sends the reason for a rejection to a client. Other nodes aren't notified, because a host's node would ignore the refusal.
    private func sendPolicyRefusal(_ reason: String, to peer: PolicyExchangePeer, effects: inout [Effect]) {
        guard case .client(let client) = peer else { return }
        effects.append(.send(client, .refused("policy refused: \(reason)")))
    }
}
