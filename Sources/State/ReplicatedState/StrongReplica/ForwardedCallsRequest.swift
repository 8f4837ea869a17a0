// The encodings of a replica's request to the Raft leader, of the leader's answer, and of the resulting changes to the data.

import Primitives

/// A request that forwards the Redis commands of a replica's clients to the Raft leader, in order. A request without commands
/// makes the leader remove expired keys.
struct ForwardedCallsRequest: Hashable, Sendable {
    private static let version: UInt8 = 1

    /// The index of the last Raft log entry that the sending replica had applied. The replica has checked its clients' WATCHed
    /// keys for changes only up to this entry.
    var seen: UInt64
    var calls: [ForwardedCalls]

    init(seen: UInt64, calls: [ForwardedCalls]) {
        self.seen = seen
        self.calls = calls
    }

    /// Whether the request contains a transaction with watched keys.
    var hasWatchedKeys: Bool {
        calls.contains { client in client.calls.contains { $0.transaction != nil && !$0.words.isEmpty } }
    }

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        out.writeByte(ForwardedCallsRequest.version)
        out.writeVarint(seen)
        out.writeVarint(UInt64(calls.count))
        for call in calls { call.encode(into: &out) }
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = try CompactReader(bytes, version: ForwardedCallsRequest.version)
        seen = try reader.readLogIndex()
        calls = []
        for _ in 0..<(try reader.readItemCount(of: "clients", minimumItemSize: 3)) {
            calls.append(try ForwardedCalls(from: &reader))
        }
        try reader.requireEnd()
    }

    static func encodeLeaderReplies(_ answers: [ForwardedCallsReply]) -> [UInt8] {
        var out = CompactWriter()
        out.writeByte(version)
        out.writeVarint(UInt64(answers.count))
        for answer in answers { answer.encode(into: &out) }
        return out.bytes
    }

    static func decodeAnswers(_ bytes: [UInt8]) throws(CompactDecodingError) -> [ForwardedCallsReply] {
        var reader = try CompactReader(bytes, version: version)
        var answers: [ForwardedCallsReply] = []
        for _ in 0..<(try reader.readItemCount(of: "answers", minimumItemSize: 3)) {
            answers.append(try ForwardedCallsReply(from: &reader))
        }
        try reader.requireEnd()
        return answers
    }
}

/// The changes in one Raft log entry, or in a snapshot of all data, together with the Raft group's clock time at that point.
struct TimedMutationBatch: Hashable, Sendable {
    private static let version: UInt8 = 1

    var time: WallTime
    var mutations: [Mutation]

    init(time: WallTime, mutations: [Mutation]) {
        self.time = time
        self.mutations = mutations
    }

    func encoded() -> [UInt8] {
        var out = TimedMutationBatch.makeWriterWithHeader(time: time)
        out.bytes += Mutation.encoded(mutations)
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = try CompactReader(bytes, version: TimedMutationBatch.version)
        time = WallTime(milliseconds: try reader.readSignedVarint())
        mutations = try Mutation.decodeAll(from: &reader)
    }

    private static func makeWriterWithHeader(time: WallTime) -> CompactWriter {
        var out = CompactWriter()
        out.writeByte(version)
        out.writeSignedVarint(time.milliseconds)
        return out
    }

    /// Encodes a whole keyspace incrementally, without building a second copy of it as mutations.
    static func encodeSnapshot(of keyspace: Keyspace, at time: WallTime) -> [UInt8] {
        var out = makeWriterWithHeader(time: time)
        var last: ByteString?
        keyspace.forEachSnapshotBatch(batchBytes: Limits.stateChunkBytesMaximum) { piece in
            for mutation in piece { mutation.encode(into: &out, previousKey: &last) }
        }
        return out.bytes
    }
}

extension CompactReader {
    init(_ bytes: [UInt8], version: UInt8) throws(CompactDecodingError) {
        self.init(bytes)
        let found = try readByte()
        guard found == version else { throw .unknown(what: "version", value: UInt64(found)) }
    }
}
