// The encoding of the client calls that a replica forwards to the Raft leader, and of the leader's answers.

import Primitives

/// A batch of consecutive requests from one client, forwarded to the Raft leader.
package struct ForwardedCalls: Hashable, Sendable {
    package struct Call: Hashable, Sendable {
        package var words: [ByteString]
        /// For an EXEC call, the transaction's commands; `words` then holds the watched keys. Nil for any other call, whose
        /// single command is in `words`.
        package var transaction: [[ByteString]]?
        /// Whether a watched key is already known to have changed.
        package var isDisturbed = false
    }

    /// The RESP version.
    package var version: UInt8
    package var database: Int
    package var calls: [Call]

    func encode(into out: inout CompactWriter) {
        out.writeByte(version)
        out.writeByte(UInt8(truncatingIfNeeded: database))
        out.writeVarint(UInt64(calls.count))
        for call in calls {
            out.writeByte(call.transaction == nil ? 0 : call.isDisturbed ? 3 : 1)
            out.writeStrings(call.words)
            guard let transaction = call.transaction else { continue }
            out.writeVarint(UInt64(transaction.count))
            for words in transaction { out.writeStrings(words) }
        }
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        version = try reader.readByte()
        guard version == 2 || version == 3 else { throw .unknown(what: "RESP", value: UInt64(version)) }
        database = try reader.readDatabaseNumber()
        calls = []
        for _ in 0..<(try reader.readItemCount(of: "calls", minimumItemSize: 2)) {
            let flags = try reader.readFlags(bitCount: 2)
            guard flags != 2 else { throw .unknown(what: "flags", value: 2) }
            var call = Call(words: try reader.readStringList())
            call.isDisturbed = flags == 3
            if flags > 0 {
                var transaction: [[ByteString]] = []
                for _ in 0..<(try reader.readItemCount(of: "calls")) {
                    transaction.append(try reader.readCommandWords())
                }
                call.transaction = transaction
            } else if call.words.isEmpty {
                throw .notCanonical(at: reader.offset)
            }
            calls.append(call)
        }
    }

    init(version: UInt8, database: Int, calls: [Call] = []) {
        self.version = version
        self.database = database
        self.calls = calls
    }
}

/// The leader's answer to one client.
package struct ForwardedCallsReply: Hashable, Sendable {
    /// The keys on which the last call has blocked. The call must be sent again once one of them has data.
    package struct BlockedCall: Hashable, Sendable {
        var keys: [ByteString]
        var kind: Value.Kind
        /// The timeout in milliseconds, or 0 for none.
        var timeout: Int64
    }

    /// The client's selected database after the calls have run.
    package var database: Int
    /// A reply for each call, except for the last call if it blocks.
    package var replies: [[UInt8]]
    package var waiting: BlockedCall?

    func encode(into out: inout CompactWriter) {
        out.writeByte(waiting == nil ? 0 : 1)
        out.writeByte(UInt8(truncatingIfNeeded: database))
        out.writeVarint(UInt64(replies.count))
        for reply in replies {
            out.writeVarint(UInt64(reply.count))
            out.bytes += reply
        }
        guard let waiting else { return }
        out.writeStrings(waiting.keys)
        out.writeByte(waiting.kind.rawValue)
        out.writeVarint(UInt64(waiting.timeout))
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        let waits = try reader.readFlags(bitCount: 1) == 1
        database = try reader.readDatabaseNumber()
        replies = []
        for _ in 0..<(try reader.readItemCount(of: "replies")) {
            replies.append(try reader.readBytes(try reader.readItemCount(of: "bytes")))
        }
        guard waits else { return }
        let keys = try reader.readStringList()
        let code = try reader.readByte()
        guard let kind = Value.Kind(rawValue: code) else { throw .unknown(what: "type", value: UInt64(code)) }
        let timeout = try reader.readVarint()
        waiting = BlockedCall(keys: keys, kind: kind, timeout: Int64(clamping: timeout))
    }

    init(database: Int, replies: [[UInt8]]) {
        self.database = database
        self.replies = replies
    }
}

extension CompactWriter {
    mutating func writeStrings(_ strings: some Collection<ByteString>) {
        writeVarint(UInt64(strings.count))
        for string in strings { self.writeString(string) }
    }
}

extension CompactReader {
    fileprivate mutating func readDatabaseNumber() throws(CompactDecodingError) -> Int {
        let database = Int(try readByte())
        guard database < Limits.stateDatabases else {
            throw .unknown(what: "database", value: UInt64(database))
        }
        return database
    }

    fileprivate mutating func readCommandWords() throws(CompactDecodingError) -> [ByteString] {
        let words = try readStringList()
        guard !words.isEmpty else { throw .notCanonical(at: offset) }
        return words
    }
}
