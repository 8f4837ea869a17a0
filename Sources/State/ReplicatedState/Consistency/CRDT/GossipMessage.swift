// Gossip messages between two replicas. Each message is a version, a kind and its fields, and at most
// `Limits.gossipMessageBytesMaximum` bytes long.

import Primitives

enum GossipMessage: Hashable, Sendable {
    static let version: UInt8 = 1

    case digest(Digest)
    /// A batch of encoded deltas.
    case deltas([[UInt8]])
    /// A piece of a delta that doesn't fit in one message.
    case part(DeltaFragment)
    /// Reports, for each listed replica, the number of the last change that the sender has received. Also reports how much has
    /// arrived of a delta that is sent in pieces.
    case acknowledgement(VersionVector, DeltaFragmentProgress?)
    /// The sender can't supply changes that the recipient needs, because the sender's log no longer holds them. The ID is that of
    /// the replica that made the changes. Also sent if the recipient has changes beyond a departed replica's agreed last change,
    /// so that the recipient fetches the sender's state.
    case truncated(ReplicaID)
    /// Asks how the receiver's state differs from the sender's in these key ranges.
    case rangesAsked(session: UInt64, round: UInt64, [RangeHashQuery])
    case rangesAnswered(session: UInt64, round: UInt64, [RangeHashReply])
    /// Asks the receiver to stream its state for the selected key ranges, starting at `offset` in the stream.
    case stateWanted(session: UInt64, offset: UInt64)
    case statePiece(StateTransferChunk)
    /// The sender rejects the state summaries that the receiver sends under this replica id. If `isPermanent`, the sender also
    /// rejects the ids that the same replica gets after later restarts.
    case refused(ReplicaID, isPermanent: Bool)

    /// A summary of the sender: its identity, and the changes that it has seen.
    struct Digest: Hashable, Sendable {
        var group: StateGroupID?
        var replica: ReplicaID
        var version: VersionVector
        /// Whether the sender wants a digest in return.
        var wantsAnswer: Bool
        /// The sequence number among the sender's digests.
        var number: UInt64
        /// `birth` is the time of the sender's first change. `lastSeal` is the latest time, as far as the sender has seen, at
        /// which a departed replica's changes were declared final. See `ReplicatedStore.birth` and `ReplicatedStore.lastSeal`.
        var birth: HybridTimestamp
        var lastSeal: HybridTimestamp
        /// `closed` lists the departed replicas whose changes the sender now accepts only through other replicas. `seals` gives
        /// the agreed final change of departed replicas, until all live replicas are known to have seen that agreement. Both
        /// lists are sorted by replica.
        var closed: [DepartedReplica]
        var seals: [DepartedReplicaSeal]
    }

    struct StateTransferChunk: Hashable, Sendable {
        var session: UInt64
        var offset: UInt64
        var bytes: [UInt8]
    }

    struct DeltaFragment: Hashable, Sendable {
        var origin: ReplicaID
        var from: UInt64
        /// The size of the whole delta, in bytes.
        var total: UInt64
        var offset: UInt64
        var bytes: [UInt8]
    }

    struct DeltaFragmentProgress: Hashable, Sendable {
        var origin: ReplicaID
        var from: UInt64
        /// The number of contiguous bytes that have arrived from the start of the delta.
        var offset: UInt64
    }
}

extension GossipMessage {
    private enum Kind: UInt8 {
        case digest = 1
        case deltas, part, acknowledgement, truncated, stateWanted, statePiece, rangesAsked, rangesAnswered
        case refused
    }

    /// The number of bytes reserved for the header before the payload of a `deltas` or `part` message.
    static let overhead = 64

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        out.writeByte(GossipMessage.version)
        switch self {
        case .digest(let digest):
            out.writeByte(Kind.digest.rawValue)
            digest.encode(into: &out)
        case .deltas(let deltas):
            out.writeByte(Kind.deltas.rawValue)
            for delta in deltas {
                out.writeVarint(UInt64(delta.count))
                out.bytes += delta
            }
        case .part(let part):
            out.writeByte(Kind.part.rawValue)
            part.origin.encode(into: &out)
            for number in [part.from, part.total, part.offset] { out.writeVarint(number) }
            out.bytes += part.bytes
        case .acknowledgement(let version, let progress):
            out.writeByte(Kind.acknowledgement.rawValue)
            version.encode(into: &out)
            if let progress {
                progress.origin.encode(into: &out)
                for number in [progress.from, progress.offset] { out.writeVarint(number) }
            }
        case .truncated(let replica):
            out.writeByte(Kind.truncated.rawValue)
            replica.encode(into: &out)
        case .stateWanted(let session, let offset):
            out.writeByte(Kind.stateWanted.rawValue)
            out.writeFixedUInt64(session)
            out.writeVarint(offset)
        case .rangesAsked(let session, let round, let questions):
            out.writeByte(Kind.rangesAsked.rawValue)
            out.writeFixedUInt64(session)
            out.writeVarint(round)
            for question in questions { question.encode(into: &out) }
        case .rangesAnswered(let session, let round, let answers):
            out.writeByte(Kind.rangesAnswered.rawValue)
            out.writeFixedUInt64(session)
            out.writeVarint(round)
            out.bytes += answers.map(\.rawValue)
        case .statePiece(let piece):
            out.writeByte(Kind.statePiece.rawValue)
            out.writeFixedUInt64(piece.session)
            out.writeVarint(piece.offset)
            out.bytes += piece.bytes
        case .refused(let replica, let isPermanent):
            out.writeByte(Kind.refused.rawValue)
            replica.encode(into: &out, flagBit: isPermanent)
        }
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        guard bytes.count <= Limits.gossipMessageBytesMaximum else {
            throw .tooLarge(what: "message", count: UInt64(bytes.count))
        }
        var reader = CompactReader(bytes)
        let version = try reader.readByte()
        guard version == GossipMessage.version else {
            throw .unknown(what: "version", value: UInt64(version))
        }
        let code = try reader.readByte()
        guard let kind = Kind(rawValue: code) else {
            throw .unknown(what: "message", value: UInt64(code))
        }
        switch kind {
        case .digest: self = .digest(try Digest(from: &reader))
        case .deltas: self = .deltas(try GossipMessage.decodeDeltas(&reader))
        case .part: self = .part(try DeltaFragment(from: &reader))
        case .acknowledgement:
            let version = try VersionVector(from: &reader)
            self = .acknowledgement(
                version, reader.remaining > 0 ? try DeltaFragmentProgress(from: &reader) : nil)
        case .truncated: self = .truncated(try ReplicaID(from: &reader))
        case .stateWanted:
            self = .stateWanted(session: try reader.readFixedUInt64(), offset: try reader.readVarint())
        case .rangesAsked:
            let session = try reader.readFixedUInt64()
            let round = try reader.readVarint()
            var questions: [RangeHashQuery] = []
            while reader.remaining > 0 { questions.append(try RangeHashQuery(from: &reader)) }
            self = .rangesAsked(session: session, round: round, questions)
        case .rangesAnswered:
            let session = try reader.readFixedUInt64()
            let round = try reader.readVarint()
            var answers: [RangeHashReply] = []
            for byte in try reader.readBytes(reader.remaining) {
                guard let answer = RangeHashReply(rawValue: byte) else {
                    throw .unknown(what: "answer", value: UInt64(byte))
                }
                answers.append(answer)
            }
            self = .rangesAnswered(session: session, round: round, answers)
        case .statePiece:
            let session = try reader.readFixedUInt64()
            let offset = try reader.readVarint()
            guard offset <= 1 << 48 else { throw .tooLarge(what: "offset", count: offset) }
            let bytes = try reader.readBytes(reader.remaining)
            guard !bytes.isEmpty else { throw .truncated(at: reader.offset) }
            self = .statePiece(StateTransferChunk(session: session, offset: offset, bytes: bytes))
        case .refused:
            let (replica, isPermanent) = try ReplicaID.decodeWithFlagBit(from: &reader)
            self = .refused(replica, isPermanent: isPermanent)
        }
        try reader.requireEnd()
    }

    private static func decodeDeltas(_ reader: inout CompactReader) throws(CompactDecodingError) -> [[UInt8]]
    {
        var deltas: [[UInt8]] = []
        while reader.remaining > 0 {
            deltas.append(try reader.readBytes(try reader.readItemCount(of: "bytes")))
        }
        guard !deltas.isEmpty else { throw .truncated(at: reader.offset) }
        return deltas
    }
}

extension GossipMessage.Digest {
    fileprivate func encode(into out: inout CompactWriter) {
        out.writeByte(group == nil ? 0 : 1)
        if let group { out.bytes += group.bytes }
        replica.encode(into: &out, flagBit: wantsAnswer)
        version.encode(into: &out)
        for count in [number, birth.raw, lastSeal.raw, UInt64(closed.count)] { out.writeVarint(count) }
        for closing in closed { closing.replica.encode(into: &out, flagBit: closing.isRemoved) }
        out.writeVarint(UInt64(seals.count))
        for seal in seals {
            seal.replica.encode(into: &out)
            out.writeVarint(seal.counter)
            seal.by.replica.encode(into: &out)
            out.writeVarint(seal.by.counter)
        }
    }

    fileprivate init(from reader: inout CompactReader) throws(CompactDecodingError) {
        let flag = try reader.readByte()
        guard flag <= 1 else { throw .unknown(what: "flag", value: UInt64(flag)) }
        group = flag == 1 ? StateGroupID(try reader.readBytes(16)) : nil
        (replica, wantsAnswer) = try ReplicaID.decodeWithFlagBit(from: &reader)
        version = try VersionVector(from: &reader)
        number = try reader.readVarint()
        birth = HybridTimestamp(raw: try reader.readVarint())
        lastSeal = HybridTimestamp(raw: try reader.readVarint())
        closed = []
        for _ in 0..<(try reader.readItemCount(of: "closed replicas", minimumItemSize: 9)) {
            let (replica, isRemoved) = try ReplicaID.decodeWithFlagBit(from: &reader)
            guard closed.last.map({ $0.replica < replica }) ?? true else {
                throw .notCanonical(at: reader.offset)
            }
            closed.append(DepartedReplica(replica: replica, isRemoved: isRemoved))
        }
        seals = []
        for _ in 0..<(try reader.readItemCount(of: "seals", minimumItemSize: 20)) {
            let replica = try ReplicaID(from: &reader)
            guard seals.last.map({ $0.replica < replica }) ?? true else {
                throw .notCanonical(at: reader.offset)
            }
            let counter = try reader.readChangeCounter()
            let by = Dot(try ReplicaID(from: &reader), try reader.readChangeCounter())
            seals.append(DepartedReplicaSeal(replica: replica, counter: counter, by: by))
        }
    }
}

extension GossipMessage.DeltaFragment {
    fileprivate init(from reader: inout CompactReader) throws(CompactDecodingError) {
        origin = try ReplicaID(from: &reader)
        from = try reader.readChangeCounter()
        total = try reader.readVarint()
        offset = try reader.readVarint()
        bytes = try reader.readBytes(reader.remaining)
        guard total <= UInt64(Limits.deltaBytesMaximum) else { throw .tooLarge(what: "delta", count: total) }
        guard !bytes.isEmpty, offset <= total, UInt64(bytes.count) <= total - offset else {
            throw .tooLarge(what: "piece", count: offset)
        }
    }
}

extension GossipMessage.DeltaFragmentProgress {
    fileprivate init(from reader: inout CompactReader) throws(CompactDecodingError) {
        origin = try ReplicaID(from: &reader)
        from = try reader.readChangeCounter()
        offset = try reader.readVarint()
    }
}

extension RangeHashQuery {
    private static let hashBit: UInt8 = 0x80

    fileprivate func encode(into out: inout CompactWriter) {
        out.writeByte(range.depth | (hash == nil ? 0 : RangeHashQuery.hashBit))
        out.writeVarint(range.prefix)
        if let hash { out.writeFixedUInt64(hash) }
    }

    fileprivate init(from reader: inout CompactReader) throws(CompactDecodingError) {
        let head = try reader.readByte()
        let depth = head & ~RangeHashQuery.hashBit
        let prefix = try reader.readVarint()
        guard depth <= KeyHashRange.depthMaximum,
            depth == KeyHashRange.depthMaximum || prefix >> (4 * UInt64(depth)) == 0
        else { throw .tooLarge(what: "range", count: UInt64(depth)) }
        range = KeyHashRange(depth: depth, prefix: prefix)
        hash = head & RangeHashQuery.hashBit == 0 ? nil : try reader.readFixedUInt64()
    }
}
