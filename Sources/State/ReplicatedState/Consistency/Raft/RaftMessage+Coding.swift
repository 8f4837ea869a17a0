// The wire format of Raft messages: a version, a kind, the term and the fields. Each message has exactly one encoding. The
// decoder rejects any other encoding, and any length that exceeds the remaining bytes.

import Primitives

extension RaftMessage {
    static let version: UInt8 = 1

    private enum Kind: UInt8 {
        case term = 1
        case requestVote, requestVoteReply, appendEntries, appendEntriesReply, readIndex, readIndexReply,
            request, installSnapshot, installSnapshotReply, timeoutNow,
            committed
    }

    private var kind: Kind {
        switch body {
        case .term: .term
        case .requestVote: .requestVote
        case .requestVoteReply: .requestVoteReply
        case .appendEntries: .appendEntries
        case .appendEntriesReply: .appendEntriesReply
        case .committed: .committed
        case .readIndex: .readIndex
        case .readIndexReply: .readIndexReply
        case .request: .request
        case .installSnapshot: .installSnapshot
        case .installSnapshotReply: .installSnapshotReply
        case .timeoutNow: .timeoutNow
        }
    }

    package func encoded() -> [UInt8] {
        var out = CompactWriter()
        out.writeByte(RaftMessage.version)
        out.writeByte(kind.rawValue)
        out.writeVarint(term)
        switch body {
        case .term, .timeoutNow: break
        case .requestVote(let request):
            request.last.encode(into: &out)
            out.writeByte((request.isPreVote ? 1 : 0) | (request.isLeadershipTransfer ? 2 : 0))
        case .requestVoteReply(let vote): out.writeByte((vote.isPreVote ? 1 : 0) | (vote.isGranted ? 2 : 0))
        case .appendEntries(let append):
            append.previous.encode(into: &out)
            out.writeVarint(append.leaderCommit)
            out.writeVarint(append.round)
            for entry in append.entries { entry.encode(into: &out) }
        case .appendEntriesReply(let reply): reply.encode(into: &out)
        case .committed(let index): out.writeVarint(index)
        case .readIndex(let context): out.writeFixedUInt64(context)
        case .readIndexReply(let context, let index):
            out.writeFixedUInt64(context)
            out.writeVarint(index)
        case .request(let requestID, let payload):
            requestID.encode(into: &out)
            out.bytes += payload
        case .installSnapshot(let chunk):
            chunk.snapshot.encode(into: &out)
            out.writeVarint(chunk.offset)
            out.writeVarint(chunk.round)
            out.bytes += chunk.bytes
        case .installSnapshotReply(let snapshot, let offset):
            snapshot.encode(into: &out)
            out.writeVarint(offset)
        }
        return out.bytes
    }

    package init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        guard bytes.count <= Limits.raftMessageBytesMaximum else {
            throw .tooLarge(what: "message", count: UInt64(bytes.count))
        }
        var reader = CompactReader(bytes)
        let version = try reader.readByte()
        guard version == RaftMessage.version else { throw .unknown(what: "version", value: UInt64(version)) }
        let code = try reader.readByte()
        guard let kind = Kind(rawValue: code) else { throw .unknown(what: "message", value: UInt64(code)) }
        term = try reader.readVarint()
        body = try RaftMessage.decodeBody(kind, &reader)
        try reader.requireEnd()
    }

    private static func decodeBody(_ kind: Kind, _ reader: inout CompactReader) throws(CompactDecodingError)
        -> Body
    {
        switch kind {
        case .term: return .term
        case .timeoutNow: return .timeoutNow
        case .requestVote:
            let last = try RaftLogPosition(from: &reader)
            let flags = try reader.readFlags(bitCount: 2)
            return .requestVote(
                RequestVote(last: last, isPreVote: flags & 1 != 0, isLeadershipTransfer: flags & 2 != 0))
        case .requestVoteReply:
            let flags = try reader.readFlags(bitCount: 2)
            return .requestVoteReply(RequestVoteReply(isPreVote: flags & 1 != 0, isGranted: flags & 2 != 0))
        case .appendEntries:
            let previous = try RaftLogPosition(from: &reader)
            let commit = try reader.readVarint()
            let round = try reader.readVarint()
            var entries: [RaftEntry] = []
            while reader.remaining > 0 { entries.append(try RaftEntry(from: &reader)) }
            return .appendEntries(
                AppendEntries(previous: previous, leaderCommit: commit, round: round, entries: entries))
        case .appendEntriesReply: return .appendEntriesReply(try AppendEntriesReply(from: &reader))
        case .committed: return .committed(try reader.readLogIndex())
        case .readIndex: return .readIndex(try reader.readFixedUInt64())
        case .readIndexReply:
            return .readIndexReply(try reader.readFixedUInt64(), index: try reader.readLogIndex())
        case .request:
            return .request(try RaftRequestID(from: &reader), try reader.readBytes(reader.remaining))
        case .installSnapshot:
            let snapshot = try RaftSnapshotID(from: &reader)
            let offset = try reader.readVarint()
            let round = try reader.readVarint()
            let bytes = try reader.readBytes(reader.remaining)
            guard offset <= snapshot.bytes, UInt64(bytes.count) <= snapshot.bytes - offset else {
                throw .tooLarge(what: "piece", count: offset)
            }
            return .installSnapshot(
                InstallSnapshot(snapshot: snapshot, offset: offset, round: round, bytes: bytes))
        case .installSnapshotReply:
            return .installSnapshotReply(try RaftSnapshotID(from: &reader), offset: try reader.readVarint())
        }
    }
}

extension RaftMessage.AppendEntriesReply {
    fileprivate func encode(into out: inout CompactWriter) {
        out.writeVarint(round)
        switch outcome {
        case .matches(let index):
            out.writeByte(0)
            out.writeVarint(index)
        case .differs(let previous, let matchHint):
            out.writeByte(1)
            out.writeVarint(previous)
            matchHint.encode(into: &out)
        }
    }

    fileprivate init(from reader: inout CompactReader) throws(CompactDecodingError) {
        round = try reader.readVarint()
        if try reader.readFlags(bitCount: 1) == 0 {
            outcome = .matches(try reader.readLogIndex())
        } else {
            outcome = .differs(
                previous: try reader.readLogIndex(), matchHint: try RaftLogPosition(from: &reader))
        }
    }
}

extension CompactReader {
    /// Reads a byte of flags, and throws if any bit other than the lowest `count` is set.
    mutating func readFlags(bitCount count: UInt8) throws(CompactDecodingError) -> UInt8 {
        let flags = try readByte()
        guard flags >> count == 0 else { throw .unknown(what: "flags", value: UInt64(flags)) }
        return flags
    }

    /// Reads a log index. Values above 2^60 are rejected, so that arithmetic on indices can't overflow.
    mutating func readLogIndex() throws(CompactDecodingError) -> UInt64 {
        let index = try readVarint()
        guard index <= 1 << 60 else { throw .tooLarge(what: "index", count: index) }
        return index
    }
}

extension RaftLogPosition {
    func encode(into out: inout CompactWriter) {
        out.writeVarint(index)
        out.writeVarint(term)
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        self.init(index: try reader.readLogIndex(), term: try reader.readVarint())
    }
}

extension RaftNodeID {
    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        self.init(try reader.readFixedUInt64())
    }
}

extension RaftRequestID {
    func encode(into out: inout CompactWriter) {
        out.writeFixedUInt64(node.number)
        for number in [incarnation, number, settled] { out.writeVarint(number) }
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        self.init(
            node: try RaftNodeID(from: &reader), incarnation: try reader.readVarint(),
            number: try reader.readLogIndex(),
            settled: try reader.readLogIndex())
        guard number > settled else { throw .notCanonical(at: reader.offset) }
    }
}

extension RaftSnapshotID {
    func encode(into out: inout CompactWriter) {
        lastIncluded.encode(into: &out)
        out.writeVarint(bytes)
        out.writeVarint(UInt64(checksum))
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        lastIncluded = try RaftLogPosition(from: &reader)
        bytes = try reader.readVarint()
        guard bytes <= UInt64(Limits.raftSnapshotBytesMaximum) else {
            throw .tooLarge(what: "image", count: bytes)
        }
        let word = try reader.readVarint()
        guard let checksum = UInt32(exactly: word) else { throw .tooLarge(what: "checksum", count: word) }
        self.checksum = checksum
    }
}

extension RaftMembership {
    func encode(into out: inout CompactWriter) {
        for list in [voters, outgoing, learners, witness.map { [$0] } ?? []] {
            out.writeVarint(UInt64(list.count))
            for id in list { out.writeFixedUInt64(id.number) }
        }
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        var lists: [[RaftNodeID]] = []
        for _ in 0..<4 {
            var list: [RaftNodeID] = []
            for _ in 0..<(try reader.readItemCount(of: "members", minimumItemSize: 8)) {
                let id = try RaftNodeID(from: &reader)
                guard list.last.map({ $0 < id }) ?? true else { throw .notCanonical(at: reader.offset) }
                list.append(id)
            }
            lists.append(list)
        }
        guard lists[3].count <= 1 else { throw .tooLarge(what: "witnesses", count: UInt64(lists[3].count)) }
        self.init(voters: lists[0], outgoing: lists[1], learners: lists[2], witness: lists[3].first)
    }
}

extension RaftEntry {
    func encode(into out: inout CompactWriter) {
        out.writeVarint(term)
        switch content {
        case .noOp: out.writeByte(0)
        case .members(let members):
            out.writeByte(1)
            members.encode(into: &out)
        case .changes(let requestID, let changes, let answer):
            out.writeByte(2)
            requestID.encode(into: &out)
            for bytes in [changes, answer] {
                out.writeVarint(UInt64(bytes.count))
                out.bytes += bytes
            }
        }
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        term = try reader.readVarint()
        let kind = try reader.readByte()
        switch kind {
        case 0: content = .noOp
        case 1: content = .members(try RaftMembership(from: &reader))
        case 2:
            let requestID = try RaftRequestID(from: &reader)
            let changes = try reader.readBytes(try reader.readItemCount(of: "bytes"))
            content = .changes(
                requestID, changes, answer: try reader.readBytes(try reader.readItemCount(of: "bytes")))
        default: throw .unknown(what: "entry", value: UInt64(kind))
        }
    }
}
