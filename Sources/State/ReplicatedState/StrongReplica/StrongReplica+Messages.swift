// Messages between strong replicas: Raft's messages, in parts that fit a session, and clients' published messages.
//
// Theory of operation
//
//   Messages of the core to one replica are put together, turn by turn. What fits no single part goes by the replica's lane
//   (`GroupLane`). A replica of an earlier release has none: it gets its messages whole, one part after the other, and puts
//   together 100 MiB at most.

import Primitives

extension StrongReplica {
    /// The kinds of message, as given by the first byte. 2 is `StateReplica.Message.published`.
    enum Message {
        static let hello: UInt8 = 3
        /// A part of the core's messages: 0, or 1 where more follows; the group's time in 8 bytes; the part.
        static let part: UInt8 = 4
        /// A replica is about to end; and the leader's answer, that the others do without it.
        static let leaving: UInt8 = 5
        /// A piece of a large Raft message: flags (1: more follows, 2: first); its offset in the lane, in 8 bytes; the piece.
        /// Sent only to peers that accept pieces.
        static let piece: UInt8 = 6
        /// Up to where the receiver has taken all pieces, in 8 bytes.
        static let taken: UInt8 = 7
        /// The milliseconds for which the leader has been running scripts, in 4 bytes; nothing once they have ended.
        static let busy: UInt8 = 8
    }

    // MARK: Hearing

    /// A message of another replica, as its `send` gave it.
    package mutating func received(
        _ message: [UInt8], from instance: InstanceID, at now: Now, effects out: inout [Effect]
    ) {
        guard core != nil, let kind = message.first,
            let peerIndex = peers.firstIndex(where: { $0.instance == instance })
        else { return }
        // While the log is read again, only hellos are handled.
        guard isServing || kind == Message.hello else { return }
        switch kind {
        case Message.hello:
            if let hello = try? GroupHello(encoded: Array(message.dropFirst())) {
                take(hello, from: peerIndex, at: now)
            }
        case Message.part: take(part: message, from: peerIndex, at: now)
        case Message.piece: take(piece: message, from: peerIndex, at: now)
        case Message.taken:
            guard message.count >= 9 else { break }
            peers[peerIndex].lane.took(
                message[1..<9].reduce(0) { $0 << 8 | UInt64($1) }, at: now.monotonic)
        case Message.busy: take(busy: message, from: peerIndex, at: now)
        case Message.leaving: takeLeaving(from: peerIndex, at: now)
        case StateReplica.Message.published:
            if let (channel, text) = PublishedMessages.read(message.dropFirst()) {
                server.publish(text, to: channel)
            }
        case StateReplica.Message.gossip:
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
        if isServing { turn(at: now) }
        take(&out)
    }

    private mutating func take(part message: [UInt8], from peerIndex: Int, at now: Now) {
        guard let node = peers[peerIndex].node, message.count >= 10 else { return }
        let time = message[2..<10].reduce(0) { $0 << 8 | UInt64($1) }
        if core?.leader == node, core?.isLeader == false {
            clock.hear(WallTime(milliseconds: Int64(bitPattern: time)), at: now)
        }
        peers[peerIndex].arriving += message[10...]
        guard message[1] == 0 else {
            if peers[peerIndex].arriving.count > Limits.raftMessageBytesMaximum {
                peers[peerIndex].arriving = []
                warnOfEndless(peerIndex)
            }
            return
        }
        var reader = CompactReader(peers[peerIndex].arriving)
        peers[peerIndex].arriving = []
        do {
            while reader.remaining > 0 {
                let bytes = try reader.take(try reader.count(of: "bytes"))
                core?.receive(try RaftMessage(encoded: bytes), from: node, at: now.monotonic)
            }
        } catch { warn(of: error, from: node) }
    }

    private mutating func take(piece message: [UInt8], from peerIndex: Int, at now: Now) {
        let outcome = peers[peerIndex].arrival.take(message)
        if let answer = peers[peerIndex].arrival.acknowledgement() {
            effects.append(.send(answer, to: peers[peerIndex].instance))
        }
        guard let node = peers[peerIndex].node else { return }
        switch outcome {
        case .incomplete: break
        case .endless: warnOfEndless(peerIndex)
        case .complete(let bytes):
            do {
                core?.receive(try RaftMessage(encoded: bytes), from: node, at: now.monotonic)
            } catch { warn(of: error, from: node) }
        }
    }

    private mutating func warnOfEndless(_ peerIndex: Int) {
        effects.append(.log(.error, "replica \(peers[peerIndex].instance) sent an unterminated message"))
    }

    private mutating func warn(of error: CompactError, from node: RaftNodeID) {
        let text =
            if case .unknown = error {
                "cannot parse a message from replica \(node.text): \(error); update mesh"
            } else {
                // A session that broke took the rest along.
                "incomplete message from replica \(node.text), requesting it again: \(error)"
            }
        effects.append(.log(.error, text))
    }

    // MARK: Saying

    mutating func send(_ message: RaftMessage, to node: RaftNodeID, at now: Now) {
        guard let peerIndex = peers.lastIndex(where: { $0.node == node }) else { return }
        guard peers[peerIndex].takesPieces else { return peers[peerIndex].leaving.append(message.framed) }
        let bytes = message.encoded()
        if message.keepsOrder, bytes.count > Limits.groupPartBytes / 2 || !peers[peerIndex].lane.isEmpty {
            peers[peerIndex].lane.add(bytes, at: now.monotonic)
        } else {
            peers[peerIndex].leaving.append(RaftMessage.framed(bytes))
        }
    }

    /// Sends this turn's Raft messages, in parts that fit a session.
    mutating func sendMessages(at now: Now) {
        let time = WallTime(milliseconds: server.keyspace.now)
        var isCrowded = false
        for peerIndex in peers.indices {
            if !peers[peerIndex].leaving.isEmpty { sendParts(to: peerIndex, at: time) }
            while let piece = peers[peerIndex].lane.next(at: now.monotonic) {
                effects.append(.send(piece, to: peers[peerIndex].instance))
            }
            isCrowded = isCrowded || peers[peerIndex].lane.waiting > 0
        }
        if isCrowded || core?.congested.isEmpty == false {
            core?.congested = peers.filter { $0.lane.waiting > 0 }.compactMap(\.node)
        }
    }

    private mutating func sendParts(to peerIndex: Int, at time: WallTime) {
        var messages: [[UInt8]] = []
        swap(&messages, &peers[peerIndex].leaving)
        let instance = peers[peerIndex].instance
        var small: [[UInt8]] = []
        var size = 0
        for message in messages {
            if size + message.count > Limits.groupPartBytes, !small.isEmpty {
                effects.append(.send(StrongReplica.part(small, hasMore: false, at: time), to: instance))
                small = []
                size = 0
            }
            var rest = message[...]
            while rest.count > Limits.groupPartBytes {
                let part = Array(rest.prefix(Limits.groupPartBytes))
                effects.append(.send(StrongReplica.part([part], hasMore: true, at: time), to: instance))
                rest = rest.dropFirst(Limits.groupPartBytes)
            }
            small.append(Array(rest))
            size += rest.count
        }
        effects.append(.send(StrongReplica.part(small, hasMore: false, at: time), to: instance))
    }

    static func part(_ messages: [[UInt8]], hasMore: Bool, at time: WallTime) -> [UInt8] {
        var part = [Message.part, hasMore ? 1 : 0]
        part.reserveCapacity(messages.reduce(10) { $0 + $1.count })
        part.appendBigEndian(UInt64(bitPattern: time.milliseconds))
        for message in messages { part += message }
        return part
    }

    // MARK: What clients publish

    package mutating func hear(_ text: ByteString, on channel: ByteString) {
        if isServing { server.publish(text, to: channel) }
    }

    /// Forwards locally published messages to the other replicas' subscribers. Unreachable replicas miss them.
    mutating func sendPublished() {
        guard !published.messages.isEmpty else { return }
        defer { published.messages.removeAll(keepingCapacity: true) }
        for (channel, text) in published.messages {
            effects.append(.published(text, to: channel))
            let message: [UInt8] = PublishedMessages.encoded(text.bytes, on: channel)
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
    /// The message with a length prefix, as parts carry it.
    var framed: [UInt8] { RaftMessage.framed(encoded()) }

    static func framed(_ bytes: [UInt8]) -> [UInt8] {
        var out = CompactWriter()
        out.bytes.reserveCapacity(bytes.count + 5)
        out.unsigned(UInt64(bytes.count))
        out.bytes += bytes
        return out.bytes
    }

    /// Whether the message must arrive after the earlier ones, or else be requested again.
    fileprivate var keepsOrder: Bool {
        switch body {
        case .appendEntries(let append): !append.entries.isEmpty
        case .request, .installSnapshot: true
        default: false
        }
    }
}

extension Limits {
    /// The bytes of Raft's messages that one session message carries.
    static let groupPartBytes = 59_000
}
