// The gossip protocol that delivers deltas to the other replicas.
//
// Theory of operation
//
//   Each replica pushes its own deltas from its log to every peer, in order and as they are created, with a bounded number of
//   unacknowledged bytes; a slow peer is simply further behind in the log. Other replicas' deltas are relayed only to a peer that
//   has lacked them for a while, or if their origin isn't connected to this replica.
//
//   Once a second, and when they connect, two peers exchange digests of what they have seen. A peer without progress since its
//   previous digest has lost deltas, which are sent again from that point. Changes that the log no longer holds are sent by state
//   transfer. GossipPace.swift limits digests and repairs if there are many peers.
//
//   The transport may lose, duplicate and reorder messages. The effects must be performed in order.

import Primitives

package struct StateGossip: Sendable {
    package enum Input: Sendable {
        case peerUp(InstanceID)
        case peerDown(InstanceID)
        case message(from: InstanceID, [UInt8])
        /// The store has committed one or more deltas.
        case committed
        /// The time `nextDeadline` has been reached.
        case deadline
    }

    package enum Effect: Equatable, Sendable {
        case send(InstanceID, [UInt8])
        /// This delta was merged into the store, or the store wrote it itself. Append the delta to the durable log before
        /// performing the next `apply` effect.
        case joined([UInt8])
        /// Persist the store's whole state, because it was merged with another replica's.
        case reconciled
        /// Merging another replica's state has kept these values, although the other replicas may have deleted them.
        case kept(PossiblyDeletedValues)
        case apply([Mutation])
        /// A peer may have acknowledged more of this replica's changes, so the result of `countPeersWithOwnChanges` may have changed.
        case acknowledged
        case refused(InstanceID, GossipRefusal)
        /// A peer rejects this replica's messages. If `isPermanent`, the peer will reject them even after this replica restarts.
        case refusedBy(InstanceID, isPermanent: Bool)
    }

    package struct Statistics: Sendable {
        package var messagesSent: UInt64 = 0
        package var bytesSent: UInt64 = 0
        package var messagesReceived: UInt64 = 0
        package var retransmissions: UInt64 = 0
        package var relayed: UInt64 = 0
    }

    package internal(set) var statistics = Statistics()
    /// The connected peers, sorted by id.
    var peers: [Peer] = []
    package internal(set) var nextDeadline: MonotonicTime?
    var sessions: UInt64 = 0
    var turns = DigestRoundRobinCursors()
    /// The number of state summaries sent so far. Each summary takes its sequence number from this counter.
    var digests: UInt64 = 0

    /// The ID of the group of replicas that share this state. A peer with a different ID is refused.
    let group: StateGroupID?
    /// The element count at which a delta counts as large. A large delta isn't merged immediately, but waits in `deferred` for a
    /// call to `mergeDeferredDeltasIntoStore`.
    var largeElements = Int.max
    var deferred: (deltas: [[UInt8]], peer: InstanceID)?
    /// See `BackgroundWorkState.isSnapshotRunning`.
    var isSnapshotRunning = false
    /// Set if a peer has changes that carry this replica's name but that this process didn't make. Only changes with the current
    /// or a higher restart counter (epoch) count. The value is the highest such counter.
    private(set) var usedEpoch: UInt32?

    /// Repairs (resending of missing deltas) aren't rate-limited up to this number of peers. With more peers, repairs back off,
    /// and only a few replicas at a time relay deltas to any one peer.
    package var fewPeers = Limits.gossipFewPeers

    package init(group: StateGroupID? = nil) { self.group = group }
}

package enum GossipRefusal: Error, Equatable, Sendable {
    case malformed(CompactDecodingError)
    case join(DeltaApplicationError)
    case unknownPeer
    case tooManyPeers(maximum: Int)
    /// The peer belongs to another workload or trust domain. The values are the replica group IDs of the peer and of this
    /// replica; nil means no group.
    case otherGroup(StateGroupID?, own: StateGroupID?)
}

extension StateGossip {
    package mutating func handle(
        _ input: Input, store: inout ReplicatedStore, at now: Now, effects: inout [Effect]
    ) {
        switch input {
        case .peerUp(let id): handlePeerConnected(id, store, now, &effects)
        case .peerDown(let id):
            peers.removeAll { $0.id == id }
            if peers.isEmpty { nextDeadline = nil }
        case .message(let id, let bytes): handleMessage(bytes, from: id, &store, now, &effects)
        case .committed: for index in peers.indices { sendPendingDeltas(index, store, &effects) }
        case .deadline: handleTimer(&store, now, &effects)
        }
    }

    /// Returns the number of peers that have this replica's changes up to and including `counter`.
    package func countPeersWithOwnChanges(through counter: UInt64, store: ReplicatedStore) -> Int {
        peers.count { $0.known[store.replica] >= counter }
    }

    private mutating func handlePeerConnected(
        _ id: InstanceID, _ store: ReplicatedStore, _ now: Now, _ effects: inout [Effect]
    ) {
        peers.removeAll { $0.id == id }
        guard peers.count < Limits.gossipPeersMaximum else {
            effects.append(.refused(id, .tooManyPeers(maximum: Limits.gossipPeersMaximum)))
            return
        }
        let index = peers.firstIndex { id.bytes.lexicographicallyPrecedes($0.id.bytes) } ?? peers.count
        peers.insert(Peer(id: id), at: index)
        sendDigest(makeDigest(of: store), wantsAnswer: true, index, now, &effects)
        if nextDeadline == nil { nextDeadline = now.monotonic + Limits.gossipInterval }
    }

    private mutating func handleTimer(_ store: inout ReplicatedStore, _ now: Now, _ effects: inout [Effect]) {
        guard let due = nextDeadline, now.monotonic >= due else { return }
        nextDeadline = now.monotonic + Limits.gossipInterval
        let isMet = peers.contains { $0.replica != nil }
        for delta in [
            isMet ? store.writeNoOpIfNeverWritten(at: now) : nil,
            store.deleteExpiredKeysPastGracePeriod(at: now),
            store.sealDepartedReplicasIfPeersAgree(at: now),
        ] {
            if let delta { effects.append(.joined(delta.encoded())) }
        }
        let digest = makeDigest(of: store)
        let told = selectDigestRecipients(digest)
        for index in peers.indices {
            if told.contains(index) {
                sendDigest(digest, wantsAnswer: peers[index].pace.isQuiet, index, now, &effects)
            }
            handleTransferTimer(index, &effects)
            sendPendingDeltas(index, store, &effects)
        }
    }

    /// Returns the summary of the store that is sent to peers. The sequence number is left at 0, so that summaries with the same
    /// contents compare equal.
    func makeDigest(of store: ReplicatedStore) -> GossipMessage.Digest {
        GossipMessage.Digest(
            group: group, replica: store.replica, version: store.version, wantsAnswer: false, number: 0,
            birth: store.birth, lastSeal: store.lastSeal, closed: store.departedReplicas,
            seals: store.unacknowledgedSeals)
    }

    mutating func sendDigest(
        _ content: GossipMessage.Digest, wantsAnswer: Bool, _ index: Int, _ now: Now,
        _ effects: inout [Effect]
    ) {
        digests += 1
        var digest = content
        (digest.wantsAnswer, digest.number) = (wantsAnswer, digests)
        peers[index].pace.told = content
        if wantsAnswer { peers[index].pace.askedAt = peers[index].pace.askedAt ?? now.monotonic }
        send(.digest(digest), index, &effects)
    }

    mutating func send(_ message: GossipMessage, _ index: Int, _ effects: inout [Effect]) {
        let bytes = message.encoded()
        statistics.messagesSent += 1
        statistics.bytesSent += UInt64(bytes.count)
        effects.append(.send(peers[index].id, bytes))
    }
}

// MARK: - Receiving

extension StateGossip {
    private mutating func handleMessage(
        _ bytes: [UInt8], from id: InstanceID, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        guard let index = peers.firstIndex(where: { $0.id == id }) else {
            effects.append(.refused(id, .unknownPeer))
            return
        }
        statistics.messagesReceived += 1
        peers[index].recordMessageReceived(at: now.monotonic)
        let message: GossipMessage
        do { message = try GossipMessage(encoded: bytes) } catch {
            effects.append(.refused(id, .malformed(error)))
            return
        }
        if case .digest(let digest) = message {
            if digest.wantsAnswer {
                sendDigest(self.makeDigest(of: store), wantsAnswer: false, index, now, &effects)
            }
            return receiveDigest(digest, index, &store, now, &effects)
        }
        if case .refused(let name, let isPermanent) = message {
            // Ignore a refusal that arrives late and names an id that this replica no longer uses.
            guard name == store.replica else { return }
            peers[index].refuses = true
            return effects.append(.refusedBy(id, isPermanent: isPermanent))
        }
        // Ignore the remaining message types if the peer has left, or if this replica hasn't accepted a state summary from the
        // peer yet. See `ReplicaLifecycle`.
        guard store.isKnownLiveReplica(peers[index].replica) else { return }
        peers[index].refuses = false
        switch message {
        case .digest, .refused: break
        case .deltas(let deltas): receiveDeltas(deltas, index, &store, now, &effects)
        case .part(let part): receiveDeltaFragment(part, index, &store, now, &effects)
        case .acknowledgement(let version, let progress):
            receiveAcknowledgement(version, progress, index, store, &effects)
        case .truncated(let origin):
            handlePeerMissingDeltas(of: origin, peerIndex: index, store, now, &effects)
        case .rangesAsked(let session, let round, let questions):
            answerRangeQueries(session, round, questions, index, store, &effects)
        case .rangesAnswered(let session, let round, let answers):
            handleRangeReplies(session, round, answers, index, &effects)
        case .stateWanted(let session, let offset): sendStatePieces(session, offset, index, &effects)
        case .statePiece(let piece): handleStateChunk(piece, index, &store, now, &effects)
        }
    }

    private mutating func receiveDigest(
        _ digest: GossipMessage.Digest, _ index: Int, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        // Ignore an older state summary that arrives late, because it may list replicas that have been forgotten since.
        guard digest.number > peers[index].digestNumber else { return }
        peers[index].digestNumber = digest.number
        let replica = digest.replica
        let version = digest.version
        peers[index].replica = nil
        guard digest.group == group else {
            effects.append(.refused(peers[index].id, .otherGroup(digest.group, own: group)))
            return
        }
        if let epoch = store.highestOwnEpochWithUnknownChanges(in: digest) {
            // The peer has changes that this replica made but has lost from its disk. The sequence numbers of those changes must
            // not be reused.
            usedEpoch = max(usedEpoch ?? 0, epoch)
            return effects.append(.refused(peers[index].id, .join(.impostor(store.replica))))
        }
        guard !isOtherEpochOfReplicaActive(replica, store, now, &effects) else { return }
        do throws(DeltaApplicationError) { try store.validateSenderAndRegisterReplicas(in: digest) } catch {
            effects.append(.refused(peers[index].id, .join(error)))
            var isPermanent = false
            if case .gone = error { isPermanent = true }
            return send(.refused(replica, isPermanent: isPermanent), index, &effects)
        }
        peers[index].replica = replica
        peers[index].isToldTruncated = false
        store.recordDeparturesReportedByPeer(digest.closed, version: version, reportedBy: replica)
        store.recordPeerVersion(version, of: replica)
        peers[index].handleAcknowledgement(version, nil)
        peers[index].pace.reported = version
        scheduleRetransmissions(
            toPeerAt: index, replica: replica, version: version, store: store, now: now.monotonic)
        effects.append(.acknowledged)
        sendPendingDeltas(index, store, &effects)
        if let departed = store.replicaWithChangesBeyondSeal(in: digest) {
            send(.truncated(departed), index, &effects)
        }
    }

    /// Returns whether an active peer has the same identity as `replica` but another restart counter (epoch). If so, `replica`
    /// may run from a copy of that peer's disk, and admitting `replica` could evict the peer. A replica that has merely restarted
    /// is admitted when it sends one of its next state summaries.
    private mutating func isOtherEpochOfReplicaActive(
        _ replica: ReplicaID, _ store: ReplicatedStore, _ now: Now, _ effects: inout [Effect]
    ) -> Bool {
        for (index, peer) in peers.enumerated() {
            guard let other = peer.replica, other.hash == replica.hash, other != replica else { continue }
            // If the peer's liveness is checked by other means (`isQuiet`), the peer rarely sends state summaries unasked.
            // Silence then doesn't show that the peer is gone, so ask for a summary first.
            let mayBeQuiet: Bool = peer.pace.isQuiet && peers.count > fewPeers
            if mayBeQuiet, peer.pace.askedAt == nil {
                sendDigest(makeDigest(of: store), wantsAnswer: true, index, now, &effects)
            }
            let since: MonotonicTime = mayBeQuiet ? peer.pace.askedAt ?? now.monotonic : peer.heardAt
            if now.monotonic - since < Limits.gossipInterval * 3 { return true }
        }
        return false
    }

    private mutating func receiveAcknowledgement(
        _ version: VersionVector, _ progress: GossipMessage.DeltaFragmentProgress?, _ index: Int,
        _ store: ReplicatedStore, _ effects: inout [Effect]
    ) {
        peers[index].handleAcknowledgement(version, progress)
        if version[store.replica] > 0 { effects.append(.acknowledged) }
        sendPendingDeltas(index, store, &effects)
    }

    /// Joins (merges) into the store the deltas that were deferred because one of them was large.
    mutating func mergeDeferredDeltasIntoStore(
        _ deltas: [[UInt8]], from id: InstanceID, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        guard let index = peers.firstIndex(where: { $0.id == id }),
            store.isKnownLiveReplica(peers[index].replica)
        else { return }
        let before = largeElements
        largeElements = .max
        receiveDeltas(deltas, index, &store, now, &effects)
        largeElements = before
    }

    private mutating func receiveDeltas(
        _ deltas: [[UInt8]], _ index: Int, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        var mutations: [Mutation] = []
        var origins = VersionVector()
        for (position, bytes) in deltas.enumerated() {
            if bytes.count / Limits.largeElementBytes >= largeElements {
                deferred = (Array(deltas[position...]), peers[index].id)
                break
            }
            let delta: Delta
            do throws(CompactDecodingError) { delta = try Delta(encoded: bytes) } catch {
                effects.append(.refused(peers[index].id, .malformed(error)))
                break
            }
            if largeElements != .max,
                store.isExpensiveToMerge(
                    delta, threshold: largeElements, isSnapshotRunning: isSnapshotRunning)
            {
                deferred = (Array(deltas[position...]), peers[index].id)
                break
            }
            peers[index].recordPeerHasChanges(from: delta.origin, upTo: delta.to)
            do throws(DeltaApplicationError) { mutations += try store.mergeDelta(delta, at: now) } catch {
                effects.append(.refused(peers[index].id, .join(error)))
                if case .disputedEnd = error { startStateTransfer(index, store, now, &effects) }
                // Stop here, because the following deltas depend on the one that failed. The peer will send all of these deltas again.
                break
            }
            origins[delta.origin] = store.hasFinalChanges(ofDepartedReplica: delta.origin) ? delta.to : 1
        }
        emitEffectsAfterMergingDeltas(mutations, &store, now, &effects)
        if deferred != nil, origins.entries.isEmpty { return }
        var seen = VersionVector()
        for entry in origins.entries {
            let counter = store.lastSeenCounter(of: entry.replica)
            seen[entry.replica] =
                store.hasFinalChanges(ofDepartedReplica: entry.replica)
                ? max(counter, entry.counter) : counter
        }
        send(.acknowledgement(seen, nil), index, &effects)
    }

    mutating func emitEffectsAfterMergingDeltas(
        _ mutations: [Mutation], _ store: inout ReplicatedStore, _ now: Now, _ effects: inout [Effect]
    ) {
        for bytes in store.joined { effects.append(.joined(bytes)) }
        store.joined = []
        let amended = store.writePendingConflictAmendments(at: now)
        if amended != nil { effects.append(.joined(store.committed)) }
        let all = mutations + (amended ?? [])
        if !all.isEmpty { effects.append(.apply(all)) }
        if amended != nil { for index in peers.indices { sendPendingDeltas(index, store, &effects) } }
    }

    private mutating func receiveDeltaFragment(
        _ part: GossipMessage.DeltaFragment, _ index: Int, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        guard part.from > store.lastSeenCounter(of: part.origin) else {
            var seen = VersionVector()
            seen[part.origin] = store.lastSeenCounter(of: part.origin)
            return send(.acknowledgement(seen, nil), index, &effects)
        }
        if let whole = peers[index].assembly.addFragment(part) {
            return receiveDeltas([whole], index, &store, now, &effects)
        }
        let progress = GossipMessage.DeltaFragmentProgress(
            origin: part.origin, from: part.from, offset: UInt64(peers[index].assembly.bytes.count))
        send(.acknowledgement(VersionVector(), progress), index, &effects)
    }
}
