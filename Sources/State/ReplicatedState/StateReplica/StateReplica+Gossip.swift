// An eventually consistent replica's communication with its peers: gossip and published messages.

import Primitives

extension StateReplica {
    package mutating func handleReplicaConnected(_ peer: InstanceID, at now: Now, effects: inout [Effect]) {
        guard isServing else { return early.append(peer) }
        handleOrQueueGossip(.peerUp(peer), at: now)
        movePendingEffects(into: &effects)
    }

    package mutating func handleReplicaDisconnected(_ peer: InstanceID, at now: Now, effects: inout [Effect])
    {
        early.removeAll { $0 == peer }
        guard isServing else { return }
        handleOrQueueGossip(.peerDown(peer), at: now)
        movePendingEffects(into: &effects)
    }

    /// Starts gossip with the peers that connected while the log was being read from disk. By now the store is fully loaded, and
    /// the epoch (restart counter) in its replica ID is known.
    mutating func startGossipWithPeersSeenDuringLoad(at now: Now) {
        for peer in early { passInputToGossip(.peerUp(peer), at: now) }
        early = []
    }

    /// Handles a message from another replica. The sending replica produced the message as a `send` effect.
    package mutating func receive(
        _ message: [UInt8], from peer: InstanceID, at now: Now, effects: inout [Effect]
    ) {
        guard isServing, let kind = message.first else { return }
        // Drop the message, as if the network had lost it, while the disk is behind or this replica refuses writes. The peer
        // sends important messages again.
        guard !isDiskBacklogged, server.writeRefusal == nil else { return }
        switch kind {
        case MessageKind.gossip, MessageKind.farewell:
            handleOrQueueGossip(.message(from: peer, message), at: now)
        case MessageKind.published: receive(published: message.dropFirst(), from: peer, at: now)
        default: effects.append(.log(.info, "unknown message kind \(kind) from replica \(peer)"))
        }
        movePendingEffects(into: &effects)
    }

    /// Processes an event of the gossip protocol, such as a peer's message. Call this only while no background job is using the
    /// store. A message in `input` must include its leading `MessageKind` byte.
    mutating func handleGossipInput(_ input: StateGossip.Input, at now: Now) {
        guard case .message(let peer, let message) = input else {
            switch input {
            case .peerUp(let peer), .peerDown(let peer): routes?.removePeer(peer)
            default: break
            }
            passInputToGossip(input, at: now)
            if case .peerDown = input { updateAbsentReplicas(at: now) }
            return refreshReplicaList()
        }
        if message.first == MessageKind.farewell {
            return receiveShutdownNotices(message.dropFirst(), from: peer, at: now)
        }
        // Commit local changes first, because they must be in the store before remote deltas are merged.
        commitPendingMutations(at: now)
        gossip.isSnapshotRunning = server.keyspace.large.isSnapshotRunning
        passInputToGossip(.message(from: peer, Array(message.dropFirst())), at: now)
        if let (deltas, peer) = gossip.deferred.take() { startDeltaDecodingJob(deltas, from: peer) }
    }

    /// The kinds of message, as given by the first byte.
    enum MessageKind {
        static let gossip: UInt8 = 1
        /// A published message: the channel's length (4 bytes, big-endian), the channel, and the payload.
        static let published: UInt8 = 2
        /// A message that lists the replicas that have shut down cleanly, each with the number of its last change. The kind bytes
        /// 3 to 5 are skipped, because `StrongReplica` uses them for its messages.
        static let farewell: UInt8 = 6
    }

    mutating func runGossipRoundIfDue(at now: Now) {
        guard let deadline = gossip.nextDeadline, deadline <= now.monotonic else { return }
        updateAbsentReplicas(at: now)
        store.collectGarbage()
        loneWeight = Limits.loneLogBytes
        passInputToGossip(.deadline, at: now)
        relayMissedShutdownNotices()
        refreshReplicaList()
    }

    mutating func passInputToGossip(_ input: StateGossip.Input, at now: Now) {
        var found: [StateGossip.Effect] = []
        gossip.handle(input, store: &store, at: now, effects: &found)
        performGossipEffects(found, at: now)
    }

    mutating func performGossipEffects(_ found: [StateGossip.Effect], at now: Now) {
        for effect in found {
            switch effect {
            case .send(let peer, let bytes): effects.append(.send([MessageKind.gossip] + bytes, to: peer))
            case .joined(let delta): persistDelta(delta)
            case .reconciled:
                isSnapshotWanted = true
                mergeKeeping = .wanted
                clockRefusals.removeAll()
            case .kept(let values): effects.append(.log(.warning, values.description))
            case .apply(let mutations): applyToKeyspace(mutations, at: now)
            case .acknowledged: updateAcknowledgingReplicaCount()
            case .refused(let peer, let refusal): reportRejectedPeerMessage(refusal, from: peer, at: now)
            case .refusedBy(let peer, let isPermanent):
                logRejectionOfOwnChanges(isPermanent: isPermanent, by: peer, at: now)
                if !isPermanent { restartIfClockJumped(at: now) }
            }
        }
        if let used = gossip.usedEpoch { persistUsedEpochBeforeRestart(used) }
        // Update the list of connected replicas immediately, because CRDT.FORGET checks it.
        if gossip.peers.count(where: { $0.replica != nil }) != facts.connected.count { refreshReplicaList() }
    }

    // MARK: Publish and subscribe

    /// Forwards locally published messages to the other replicas' subscribers. An unreachable replica misses them, as a
    /// disconnected subscriber does.
    mutating func forwardPublishedMessages() {
        guard !published.messages.isEmpty else { return }
        defer { published.messages.removeAll(keepingCapacity: true) }
        for (channel, text) in published.messages {
            effects.append(.published(text, to: channel))
            guard routes != nil, channel == PublishedMessageRoutes.routeChannel else {
                let peers: [InstanceID] = gossip.peerIDs
                sendPublishedMessage(
                    text.bytes, on: channel, to: routes?.takeNextMessageRecipients(from: peers) ?? peers)
                continue
            }
            routes?.setRecipientsOfNextMessage(route: text.bytes)
            guard let (host, peers) = routes?.takePeersToAnnounceOwnHostTo(among: gossip.peerIDs) else {
                continue
            }
            sendPublishedMessage(host, on: PublishedMessageRoutes.hostChannel, to: peers)
        }
    }

    /// Enables routing of published messages to selected hosts; see `PublishedMessageRoutes`.
    package mutating func enablePublishedMessageRouting() { routes = PublishedMessageRoutes() }

    private mutating func sendPublishedMessage(
        _ text: [UInt8], on channel: ByteString, to peers: [InstanceID]
    ) {
        let message: [UInt8] = PublishedMessageQueue.encoded(text, on: channel)
        guard message.count <= Limits.stateMessageBytesMaximum else {
            return effects.append(
                .log(.info, "a published message of \(message.count) bytes is too large to replicate"))
        }
        for peer in peers { effects.append(.send(message, to: peer)) }
    }

    private mutating func receive(published message: ArraySlice<UInt8>, from peer: InstanceID, at now: Now) {
        guard let (channel, text) = PublishedMessageQueue.decode(message) else { return }
        if routes != nil, channel == PublishedMessageRoutes.hostChannel {
            routes?.recordPeerHost(text.bytes, of: peer)
        } else {
            server.publish(text, to: channel)
        }
        if routes?.hasPeerAnnouncedHost(peer) == true {
            gossip.markPeerAliveWithoutDigests(peer, at: now.monotonic)
        }
    }
}

/// The pub/sub messages that clients have published during one iteration of the event loop. The Redis server adds each message
/// through a callback while the publishing command runs.
final class PublishedMessageQueue {
    var messages: [(channel: ByteString, message: ByteString)] = []

    /// Encodes a published message for sending to other replicas.
    static func encoded(_ text: [UInt8], on channel: ByteString) -> [UInt8] {
        var message = [StateReplica.MessageKind.published]
        message.appendBigEndian(UInt32(truncatingIfNeeded: channel.count))
        return message + channel.bytes + text
    }

    /// Decodes a message that was published at another replica. `message` excludes the leading kind byte.
    static func decode(_ message: ArraySlice<UInt8>) -> (channel: ByteString, message: ByteString)? {
        guard message.count >= 4 else { return nil }
        let count = message.prefix(4).reduce(0) { $0 << 8 | Int($1) }
        let rest = message.dropFirst(4)
        guard count <= rest.count else { return nil }
        return (ByteString(Array(rest.prefix(count))), ByteString(Array(rest.dropFirst(count))))
    }
}
