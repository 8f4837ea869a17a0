// Fetches a newer policy from the first peer that has it.
//
// Theory of operation
//
//   All parties report their policy heads (epoch and hash), and a party that sees a head that it needs requests the
//   policy from the sender. One policy is fetched at a time, from one peer; other offers wait. The received policy is
//   verified as a whole, adopted, and reported in turn. If a peer doesn't respond, is too slow, or sends invalid
//   data, the next peer is tried. A policy that was rejected for its contents isn't requested again for a while.
//
//   If parsing a large policy must not block other work (`readsAside`), its bytes are handed to the caller, which
//   returns the result through `finishParsing`. The transfer remains active until then.
//
//   Both sidecars (whose peers are their sessions and their node) and nodes (whose peers are their clients and
//   other nodes) use this type.

import Identity
import Primitives

package struct PolicyExchange<Peer: Hashable & Sendable>: Sendable {
    package enum Event: Sendable {
        case send(Peer, PolicyMessage)
        /// Parse these bytes off the event loop, and pass the result to `finishParsing`.
        case toBeRead([UInt8], as: PolicyEpochAndHash)
        /// This policy is now in force, possibly alongside other stored policies. The sidecar or node must persist this policy
        /// and report it to all peers.
        case adopted(SignedPolicy)
        /// This policy conflicts with the current policy: neither replaces the other, so both are now stored. Normally both are
        /// in force.
        case conflict(SignedPolicy)
        /// A signed policy heartbeat that keeps the policy fresh for longer, and the peer that sent the heartbeat.
        case beacon([UInt8], from: Peer?)
        case refused(PolicyError, from: Peer?)
    }

    private struct PolicyDownload {
        var peer: Peer
        var head: PolicyEpochAndHash
        var bytes: [UInt8] = []
        var total: UInt32?
        var partsLeft = Limits.policyPartsOfRequest
        var answerDue: MonotonicTime
        var end: MonotonicTime
        /// The whole policy has arrived, and is being parsed off the event loop.
        var isBeingRead = false
    }

    package private(set) var store: PolicyStore
    package private(set) var freshness = PolicyFreshnessTracker()
    private let readsAside: Bool
    private var transfer: PolicyDownload?
    /// The policy versions that still need to be fetched, each with a peer that has reported it, in the order of the reports.
    private var offers: [(peer: Peer, head: PolicyEpochAndHash)] = []
    private var refused: [PolicyEpochAndHash] = []
    /// Policy versions that peers reported recently, and that weren't fetched because a stored policy seemed to supersede them or
    /// because they had been rejected. These versions are reconsidered if the stored policy becomes invalid.
    private var passedOffers: [(peer: Peer, head: PolicyEpochAndHash)] = []
    /// The last signed policy heartbeat that arrived while a new policy was being fetched. The heartbeat is verified again
    /// against the new policy.
    private var earlyBeacon: (bytes: [UInt8], peer: Peer?)?

    package init(domain: TrustDomainID, readsAside: Bool = false, keepsReplaced: Bool = false) {
        store = PolicyStore(domain: domain, keepsReplaced: keepsReplaced)
        self.readsAside = readsAside
    }

    /// The messages to send to a peer that has just connected: the versions of the stored policies, and the current signed policy
    /// heartbeat, if any. Empty if there is no current policy.
    package var openingMessages: [PolicyMessage] {
        store.current == nil ? [] : store.heads.map { .head($0) } + beacons
    }

    private var beacons: [PolicyMessage] { freshness.beacon.map { [.beacon($0)] } ?? [] }

    package var isFetching: Bool { transfer != nil }

    package var isParsing: Bool { transfer?.isBeingRead == true }

    package var nextDeadline: MonotonicTime? {
        transfer.flatMap { $0.isBeingRead ? nil : min($0.answerDue, $0.end) }
    }
}

// MARK: - Inputs

extension PolicyExchange {
    /// Handles a policy message from `peer`.
    ///
    /// - Parameter partBytes: the maximum size of each policy part sent to this peer.
    package mutating func handle(
        _ message: PolicyMessage, from peer: Peer, partBytes: Int = Limits.policyPartBytesMaximum,
        bundle: TrustBundle, at now: Now
    ) -> [Event] {
        switch message {
        case .head(let head): handlePeerPolicyHead(head, from: peer, at: now.monotonic)
        case .request(let head, let offset):
            policyPartMessages(for: head, from: Int(offset), partBytes: partBytes).map { .send(peer, $0) }
        case .part(let part): receive(part, from: peer, bundle: bundle, at: now)
        case .beacon(let bytes): handleFreshnessBeacon(bytes, from: peer, at: now)
        case .unknown: []
        }
    }

    /// Records that `peer` has the policy version `head`, and starts fetching that policy if it is needed.
    package mutating func handlePeerPolicyHead(
        _ head: PolicyEpochAndHash, from peer: Peer, at now: MonotonicTime
    ) -> [Event] {
        // Forget only the lower policy versions that this peer reported earlier. A peer may hold several policies at once, and
        // reports the highest version first.
        if !store.heads.contains(head) {
            offers.removeAll { $0.peer == peer && $0.head.epoch < head.epoch }
        }
        if let transfer, transfer.peer == peer, !transfer.isBeingRead, head.epoch > transfer.head.epoch,
            !store.heads.contains(head) || !store.needsPolicy(transfer.head)
        {
            self.transfer = nil
        }
        guard store.needsPolicy(head), !refused.contains(head) else {
            rememberSkippedPolicyOffer(head, of: peer)
            return fetchNextOfferedPolicy(at: now)
        }
        if !offers.contains(where: { $0.peer == peer && $0.head == head }) { offers.append((peer, head)) }
        return fetchNextOfferedPolicy(at: now)
    }

    /// Verifies and adopts a complete policy that needs no transfer, such as one loaded from disk.
    package mutating func receiveCompletePolicy(
        _ bytes: [UInt8], from peer: Peer?, bundle: TrustBundle
    ) -> [Event] {
        do {
            return adoptPolicy(try SignedPolicy(canonical: bytes), from: peer, bundle: bundle)
        } catch { return [.refused(error, from: peer)] }
    }

    package mutating func decodeAndRestoreReplacedPolicy(_ bytes: [UInt8], bundle: TrustBundle) {
        if let policy = try? SignedPolicy(canonical: bytes) {
            store.restoreReplacedPolicy(policy, bundle: bundle)
        }
    }

    package mutating func handleFreshnessBeacon(_ bytes: [UInt8], from peer: Peer?, at now: Now) -> [Event] {
        if transfer != nil, bytes.count <= Limits.beaconBytesMaximum { earlyBeacon = (bytes, peer) }
        guard let document = store.highestValidPolicy?.document, !document.freshnessKeys.isEmpty else {
            return []
        }
        do {
            return try freshness.verifyAndRecordBeacon(bytes, for: document, at: now)
                ? [.beacon(bytes, from: peer)] : []
        } catch .repeatedBeacon { return [] } catch { return [.refused(error, from: peer)] }
    }

    /// Verifies the signed policy heartbeat that arrived while a policy was being fetched. Call this after the policy has
    /// arrived, because the heartbeat may not be resent and the next one takes seconds.
    package mutating func verifyBeaconReceivedDuringDownload(at now: Now) -> [Event] {
        guard transfer == nil, let beacon = earlyBeacon else { return [] }
        earlyBeacon = nil
        return handleFreshnessBeacon(beacon.bytes, from: beacon.peer, at: now)
    }

    /// Starts a grace period of `Limits.lease` for the first signed policy heartbeat to arrive. The period applies if the current
    /// policy is the first to require such heartbeats.
    package mutating func startFreshnessGracePeriod(at now: MonotonicTime) {
        freshness.startGracePeriodForFirstBeacon(at: now)
    }

    /// Discards the offers of a disconnected peer. If a policy was being fetched from it, tries the next peer.
    package mutating func removePeer(_ peer: Peer, at now: MonotonicTime) -> [Event] {
        offers.removeAll { $0.peer == peer }
        passedOffers.removeAll { $0.peer == peer }
        guard let transfer, transfer.peer == peer, !transfer.isBeingRead else { return [] }
        self.transfer = nil
        return fetchNextOfferedPolicy(at: now)
    }

    /// Completes a transfer with the result of parsing the bytes from a `toBeRead` event.
    package mutating func finishParsing(
        _ result: Result<SignedPolicy, PolicyError>, as head: PolicyEpochAndHash, bundle: TrustBundle,
        at now: MonotonicTime
    ) -> [Event] {
        guard let transfer, transfer.isBeingRead, transfer.head == head else { return [] }
        return adoptOrRejectDownloadedPolicy(transfer, with: result, at: now, bundle: bundle)
    }

    /// Clears the list of rejected policies. Call this when the trusted roots may have changed, which can make such a policy valid.
    package mutating func clearRejectedPolicies() { refused = [] }

    package mutating func handleFetchTimeout(at now: MonotonicTime) -> [Event] {
        guard let transfer, let due = nextDeadline, due <= now else { return [] }
        self.transfer = nil
        // Forget the policy versions that the timed-out peer has reported. If the peer reports its version again, it is retried
        // after the other peers.
        offers.removeAll { $0.peer == transfer.peer }
        return fetchNextOfferedPolicy(at: now)
    }
}

// MARK: - Fetching

extension PolicyExchange {
    private mutating func rememberSkippedPolicyOffer(_ head: PolicyEpochAndHash, of peer: Peer) {
        guard head.epoch > 0, !store.heads.contains(head) else { return }
        let others = passedOffers.filter { $0.head != head }
        passedOffers = (others + [(peer, head)]).suffix(Limits.policySettlesMaximum)
    }

    private mutating func fetchNextOfferedPolicy(at now: MonotonicTime) -> [Event] {
        guard transfer == nil else { return [] }
        offers.removeAll { !store.needsPolicy($0.head) || refused.contains($0.head) }
        guard let newest = offers.map(\.head.epoch).max(),
            let next = offers.first(where: { $0.head.epoch == newest })
        else { return [] }
        transfer = PolicyDownload(
            peer: next.peer, head: next.head, answerDue: now + Limits.policyRequestDuration,
            end: now + Limits.policyTransferDuration)
        return [.send(next.peer, .request(next.head, offset: 0))]
    }

    private mutating func receive(
        _ part: PolicyChunk, from peer: Peer, bundle: TrustBundle, at now: Now
    ) -> [Event] {
        guard let running = transfer, !running.isBeingRead, running.peer == peer, running.head == part.head,
            Int(part.offset) == running.bytes.count, running.total == nil || running.total == part.total
        else { return [] }
        transfer?.total = part.total
        transfer?.bytes += part.bytes
        transfer?.partsLeft -= 1
        let count = running.bytes.count + part.bytes.count
        guard count < Int(part.total) else { return parseDownloadedPolicy(at: now.monotonic, bundle: bundle) }
        guard running.partsLeft == 1 else { return [] }
        transfer?.partsLeft = Limits.policyPartsOfRequest
        transfer?.answerDue = now.monotonic + Limits.policyRequestDuration
        return [.send(peer, .request(part.head, offset: UInt32(count)))]
    }

    private mutating func parseDownloadedPolicy(at now: MonotonicTime, bundle: TrustBundle) -> [Event] {
        guard let done = transfer else { return [] }
        guard !readsAside || done.bytes.count <= Limits.policyReadAtOnceBytesMaximum else {
            transfer?.isBeingRead = true
            transfer?.bytes = []
            return [.toBeRead(done.bytes, as: done.head)]
        }
        let result = Result { () throws(PolicyError) in try SignedPolicy(canonical: done.bytes) }
        return adoptOrRejectDownloadedPolicy(done, with: result, at: now, bundle: bundle)
    }

    private mutating func adoptOrRejectDownloadedPolicy(
        _ done: PolicyDownload, with result: Result<SignedPolicy, PolicyError>, at now: MonotonicTime,
        bundle: TrustBundle
    ) -> [Event] {
        transfer = nil
        var events: [Event]
        do throws(PolicyError) {
            let policy = try result.get()
            guard policy.head == done.head else {
                throw PolicyError.wrongHead(policy.head, expected: done.head)
            }
            events = adoptPolicy(policy, from: done.peer, bundle: bundle)
        } catch {
            markRejected(done.head, for: error)
            events = [.refused(error, from: done.peer)]
        }
        offers.removeAll { $0.peer == done.peer && $0.head == done.head }
        return events + fetchNextOfferedPolicy(at: now)
    }

    private mutating func adoptPolicy(
        _ policy: SignedPolicy, from peer: Peer?, bundle: TrustBundle
    ) -> [Event] {
        let endings = store.endings
        defer {
            if store.endings != endings {
                offers = offers + passedOffers
                passedOffers = []
                refused = []
            }
        }
        do {
            switch try store.verifyAndStore(policy, bundle: bundle) {
            case .known: return []
            case .conflict: return [.conflict(policy)]
            case .adopted:
                refused = []
                freshness.discardBeacons(notSignedByAnyOf: policy.document.freshnessKeys)
                return [.adopted(policy)]
            }
        } catch {
            markRejected(policy.head, for: error)
            return [.refused(error, from: peer)]
        }
    }

    /// Records that the policy version `head` was rejected. Records nothing for a `wrongHead` error, which means that the peer
    /// sent a different policy.
    private mutating func markRejected(_ head: PolicyEpochAndHash, for error: PolicyError) {
        if case .wrongHead = error { return }
        if refused.count >= Limits.policyRefusedMaximum { refused.removeFirst() }
        refused.append(head)
    }

    // MARK: Answering

    /// Returns the messages that answer a request for the policy version `head`. The messages carry the policy's bytes from
    /// `offset` on, or the current versions if that policy isn't stored.
    package func policyPartMessages(for head: PolicyEpochAndHash, from offset: Int, partBytes: Int)
        -> [PolicyMessage]
    {
        guard let policy = store.policy(of: head) else {
            // The requested policy isn't stored, for example because it has been replaced. Reply with the versions of the current
            // policies.
            return store.heads.map { .head($0) }
        }
        let bytes = policy.encoded
        var parts: [PolicyMessage] = []
        var start = offset
        while start < bytes.count, parts.count < Limits.policyPartsOfRequest {
            let end = min(start + partBytes, bytes.count)
            parts.append(
                .part(
                    PolicyChunk(
                        head: head, offset: UInt32(start), total: UInt32(bytes.count),
                        bytes: Array(bytes[start..<end]))))
            start = end
        }
        // Send the signed policy heartbeat after the last part, because the peer can verify the heartbeat only once it has the
        // whole policy.
        return start < bytes.count ? parts : parts + beacons
    }
}
