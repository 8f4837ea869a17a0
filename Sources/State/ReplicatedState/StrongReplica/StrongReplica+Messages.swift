// Messages between strongly consistent replicas: Raft messages, split into parts that fit a session, and clients' published messages.
//
// Theory of operation
//
//   The Raft messages of one event loop turn are batched per replica. A message that is larger than half a part goes through
//   that replica's queue for large messages (`LargeMessageSender`). A replica of an earlier release doesn't support that. It
//   receives each message in consecutive parts, and reassembles at most 100 MiB.

import Primitives

extension StrongReplica {
    /// The kinds of message, as given by the first byte. Kind 2 is `StateReplica.MessageKind.published`.
    enum MessageKind {
        static let hello: UInt8 = 3
        /// A batch of Raft messages, or a part of a message. The payload is one byte (1 if more follows, otherwise 0), the Raft
        /// group's time (8 bytes), and the data.
        static let part: UInt8 = 4
        /// From a follower, a notice that it is about to exit. From the leader, the reply that it may do so.
        static let leaving: UInt8 = 5
        /// A piece of a large Raft message: a flags byte (1: more follows, 2: first), the piece's offset in the stream of all
        /// pieces (8 bytes), and the data. Sent only to peers that accept pieces.
        static let piece: UInt8 = 6
        /// Acknowledges the pieces of large Raft messages that have arrived. The payload is the offset (8 bytes) at which the
        /// last received piece ends. Earlier pieces may have been lost.
        static let taken: UInt8 = 7
        /// A notice of how long the leader has been running scripts, in milliseconds (4 bytes). The payload is empty once they
        /// have finished.
        static let busy: UInt8 = 8
    }

    // MARK: Receiving

    /// Handles a message that another replica has emitted with its `send` effect.
    package mutating func receive(
        _ message: [UInt8], from instance: InstanceID, at now: Now, effects out: inout [Effect]
    ) {
        guard core != nil, let kind = message.first,
            let peerIndex = peers.firstIndex(where: { $0.instance == instance })
        else { return }
        // While the log is being reloaded, ignore everything except a hello, the first message that a replica sends to another.
        guard isServing || kind == MessageKind.hello else { return }
        switch kind {
        case MessageKind.hello:
            if let hello = try? RaftHelloMessage(encoded: Array(message.dropFirst())) {
                handleHello(hello, from: peerIndex, at: now)
            }
        case MessageKind.part: receiveRaftBatchPart(message, from: peerIndex, at: now)
        case MessageKind.piece: receiveLargeMessagePiece(message, from: peerIndex, at: now)
        case MessageKind.taken:
            guard message.count >= 9 else { break }
            peers[peerIndex].lane.handleAcknowledgement(
                upTo: message[1..<9].reduce(0) { $0 << 8 | UInt64($1) }, at: now.monotonic)
        case MessageKind.busy: handleBusyNotice(message, from: peerIndex, at: now)
        case MessageKind.leaving: handlePeerLeaveMessage(from: peerIndex, at: now)
        case StateReplica.MessageKind.published:
            if let (channel, text) = PublishedMessageQueue.decode(message.dropFirst()) {
                server.publish(text, to: channel)
            }
        case StateReplica.MessageKind.gossip:
            if peers[peerIndex].node == nil, facts.mismatchedPeers.insert(instance).inserted {
                effects.append(
                    .log(
                        .error,
                        "replica \(instance) uses `consistency: eventual`, but this replica uses"
                            + " strong: they share no data"
                    ))
            }
        default:
            effects.append(.log(.info, "unknown message kind \(kind) from replica \(instance)"))
        }
        if isServing { processRaftEffects(at: now) }
        drainEffects(into: &out)
    }

    private mutating func receiveRaftBatchPart(_ message: [UInt8], from peerIndex: Int, at now: Now) {
        guard let node = peers[peerIndex].node, message.count >= 10 else { return }
        let time = message[2..<10].reduce(0) { $0 << 8 | UInt64($1) }
        if core?.leader == node, core?.isLeader == false {
            clock.recordLeaderTime(WallTime(milliseconds: Int64(bitPattern: time)), at: now)
        }
        peers[peerIndex].arriving += message[10...]
        guard message[1] == 0 else {
            if peers[peerIndex].arriving.count > Limits.raftMessageBytesMaximum {
                peers[peerIndex].arriving = []
                logUnterminatedMessage(fromPeerAt: peerIndex)
            }
            return
        }
        var reader = CompactReader(peers[peerIndex].arriving)
        peers[peerIndex].arriving = []
        do {
            while reader.remaining > 0 {
                let bytes = try reader.readBytes(try reader.readItemCount(of: "bytes"))
                core?.receive(try RaftMessage(encoded: bytes), from: node, at: now.monotonic)
            }
        } catch { logMessageDecodingError(error, from: node) }
    }

    private mutating func receiveLargeMessagePiece(_ message: [UInt8], from peerIndex: Int, at now: Now) {
        let outcome = peers[peerIndex].arrival.receivePiece(message)
        if let answer = peers[peerIndex].arrival.takeAcknowledgement() {
            effects.append(.send(answer, to: peers[peerIndex].instance))
        }
        guard let node = peers[peerIndex].node else { return }
        switch outcome {
        case .incomplete: break
        case .endless: logUnterminatedMessage(fromPeerAt: peerIndex)
        case .complete(let bytes):
            do {
                core?.receive(try RaftMessage(encoded: bytes), from: node, at: now.monotonic)
            } catch { logMessageDecodingError(error, from: node) }
        }
    }

    private mutating func logUnterminatedMessage(fromPeerAt peerIndex: Int) {
        effects.append(.log(.error, "replica \(peers[peerIndex].instance) sent an unterminated message"))
    }

    private mutating func logMessageDecodingError(_ error: CompactDecodingError, from node: RaftNodeID) {
        let text =
            if case .unknown = error {
                "cannot parse a message from replica \(node.text): \(error); update mesh"
            } else {
                // Assume that the rest of the message was lost when a session broke.
                "incomplete message from replica \(node.text), requesting it again: \(error)"
            }
        effects.append(.log(.error, text))
    }

    // MARK: Sending

    mutating func send(_ message: RaftMessage, to node: RaftNodeID, at now: Now) {
        guard let peerIndex = peers.lastIndex(where: { $0.node == node }) else { return }
        guard peers[peerIndex].takesPieces else { return peers[peerIndex].leaving.append(message.framed) }
        let bytes = message.encoded()
        if message.requiresOrdering, bytes.count > Limits.groupPartBytes / 2 || !peers[peerIndex].lane.isEmpty
        {
            peers[peerIndex].lane.enqueue(bytes, at: now.monotonic)
        } else {
            peers[peerIndex].leaving.append(RaftMessage.lengthPrefixed(bytes))
        }
    }

    /// Sends this turn's Raft messages, in parts that fit a session.
    mutating func flushOutgoingMessages(at now: Now) {
        let time = WallTime(milliseconds: server.keyspace.now)
        var isCrowded = false
        for peerIndex in peers.indices {
            if !peers[peerIndex].leaving.isEmpty { sendQueuedRaftMessages(toPeerAt: peerIndex, at: time) }
            while let piece = peers[peerIndex].lane.nextPiece(at: now.monotonic) {
                effects.append(.send(piece, to: peers[peerIndex].instance))
            }
            isCrowded = isCrowded || peers[peerIndex].lane.waiting > 0
        }
        if isCrowded || core?.congested.isEmpty == false {
            core?.congested = peers.filter { $0.lane.waiting > 0 }.compactMap(\.node)
        }
    }

    private mutating func sendQueuedRaftMessages(toPeerAt peerIndex: Int, at time: WallTime) {
        var messages: [[UInt8]] = []
        swap(&messages, &peers[peerIndex].leaving)
        let instance = peers[peerIndex].instance
        var small: [[UInt8]] = []
        var size = 0
        for message in messages {
            if size + message.count > Limits.groupPartBytes, !small.isEmpty {
                effects.append(
                    .send(StrongReplica.encodeBatchPart(small, hasMore: false, at: time), to: instance))
                small = []
                size = 0
            }
            var rest = message[...]
            while rest.count > Limits.groupPartBytes {
                let part = Array(rest.prefix(Limits.groupPartBytes))
                effects.append(
                    .send(StrongReplica.encodeBatchPart([part], hasMore: true, at: time), to: instance))
                rest = rest.dropFirst(Limits.groupPartBytes)
            }
            small.append(Array(rest))
            size += rest.count
        }
        effects.append(.send(StrongReplica.encodeBatchPart(small, hasMore: false, at: time), to: instance))
    }

    static func encodeBatchPart(_ messages: [[UInt8]], hasMore: Bool, at time: WallTime) -> [UInt8] {
        var part = [MessageKind.part, hasMore ? 1 : 0]
        part.reserveCapacity(messages.reduce(10) { $0 + $1.count })
        part.appendBigEndian(UInt64(bitPattern: time.milliseconds))
        for message in messages { part += message }
        return part
    }

    // MARK: Published messages

    package mutating func deliverPublishedMessage(_ text: ByteString, on channel: ByteString) {
        if isServing { server.publish(text, to: channel) }
    }

    /// Forwards locally published messages to the other replicas' subscribers. Unreachable replicas miss them.
    mutating func broadcastPubSubMessages() {
        guard !published.messages.isEmpty else { return }
        defer { published.messages.removeAll(keepingCapacity: true) }
        for (channel, text) in published.messages {
            effects.append(.published(text, to: channel))
            let message: [UInt8] = PublishedMessageQueue.encoded(text.bytes, on: channel)
            guard message.count <= Limits.stateMessageBytesMaximum else {
                effects.append(
                    .log(.info, "a published message of \(message.count) bytes is too large to replicate"))
                continue
            }
            for peer in peers where peer.node != nil { effects.append(.send(message, to: peer.instance)) }
        }
    }
}

extension RaftMessage {
    /// The encoded message with a length prefix, as it appears in a batch.
    var framed: [UInt8] { RaftMessage.lengthPrefixed(encoded()) }

    static func lengthPrefixed(_ bytes: [UInt8]) -> [UInt8] {
        var out = CompactWriter()
        out.bytes.reserveCapacity(bytes.count + 5)
        out.writeVarint(UInt64(bytes.count))
        out.bytes += bytes
        return out.bytes
    }

    /// Whether this message must not overtake earlier messages. If it did, it would have to be sent again.
    fileprivate var requiresOrdering: Bool {
        switch body {
        case .appendEntries(let append): !append.entries.isEmpty
        case .request, .installSnapshot: true
        default: false
        }
    }
}

extension Limits {
    /// The maximum bytes of Raft messages in one session message.
    static let groupPartBytes = 59_000
}
