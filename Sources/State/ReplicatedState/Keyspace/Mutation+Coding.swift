// The encoding of mutations, for entries of a replicated log and for whole keyspaces.
//
// Each mutation begins with a kind byte. If its top bit is set, the key is omitted because it equals the previous mutation's key.

import Primitives

extension Mutation {
    private enum Kind: UInt8 {
        case delete = 1
        case expire, deleteAll, setExpiry, persist, setString, editString, addToString, setField, addToField,
            removeField, addMember, removeMember, setScore, addToScore, removeScored, setEntry, removeEntry,
            insertElements, setElement, removeElements
        /// Consumer group records have separate kinds, so that release 0.1.0 rejects a log that contains them instead of dropping them.
        case setGroupRecord = 32
        case removeGroupRecord
        /// Release 0.1.0 can't decode the mutation kinds `copy` and `flush`. See StrongReplica+Summaries.swift for how replicas
        /// of that release are handled.
        case copy = 100
        case flush
    }

    private static let sameKey: UInt8 = 0x80

    private var kind: Kind {
        switch self {
        case .delete: .delete
        case .expire: .expire
        case .deleteAll: .deleteAll
        case .setExpiry(_, let time): time == nil ? .persist : .setExpiry
        case .setString: .setString
        case .editString: .editString
        case .addToString: .addToString
        case .setField: .setField
        case .addToField: .addToField
        case .removeField: .removeField
        case .addMember: .addMember
        case .removeMember: .removeMember
        case .setScore: .setScore
        case .addToScore: .addToScore
        case .removeScored: .removeScored
        case .setEntry: changesConsumerGroup ? .setGroupRecord : .setEntry
        case .removeEntry: changesConsumerGroup ? .removeGroupRecord : .removeEntry
        case .insertElements: .insertElements
        case .setElement: .setElement
        case .removeElements: .removeElements
        case .large(let change): change.key == nil ? .flush : .copy
        }
    }

    /// Encodes the mutation. `last` is the previous mutation's key, and is updated to this mutation's key.
    func encode(into out: inout CompactWriter, previousKey last: inout ByteString?) {
        if case .large(let change) = self, change.summary == nil {
            for one in change.mutations() { one.encode(into: &out, previousKey: &last) }
            return
        }
        if let key {
            let isSame = key == last
            out.writeByte(kind.rawValue | (isSame ? Mutation.sameKey : 0))
            if !isSame { out.writeString(key) }
            last = key
        } else {
            out.writeByte(kind.rawValue)
        }
        switch self {
        case .delete, .expire, .deleteAll, .setExpiry(_, nil): break
        case .large(let change):
            if case .copy(let source, _)? = change.summary { out.writeString(source) }
            if case .flush(let database)? = change.summary { out.writeVarint(UInt64(database)) }
        case .setExpiry(_, let time?): out.writeSignedVarint(time.milliseconds)
        case .setString(_, let value), .editString(_, let value), .addMember(_, let value),
            .removeMember(_, let value), .removeField(_, let value), .removeScored(_, let value),
            .removeEntry(_, let value):
            out.writeString(value)
        case .addToString(_, let amount): out.writeSignedVarint(amount)
        case .setField(_, let field, let value), .setEntry(_, let field, let value):
            out.writeString(field)
            out.writeString(value)
        case .addToField(_, let field, let amount):
            out.writeString(field)
            out.writeSignedVarint(amount)
        case .setScore(_, let member, let score), .addToScore(_, let member, let score):
            out.writeString(member)
            out.writeFixedUInt64(score.bitPattern)
        case .insertElements(_, let index, let elements):
            out.writeVarint(UInt64(index))
            out.writeVarint(UInt64(elements.count))
            for element in elements { out.writeString(element) }
        case .setElement(_, let index, let element):
            out.writeVarint(UInt64(index))
            out.writeString(element)
        case .removeElements(_, let index, let count):
            out.writeVarint(UInt64(index))
            out.writeVarint(UInt64(count))
        }
    }

    init(from reader: inout CompactReader, after last: inout ByteString?) throws(CompactDecodingError) {
        let byte = try reader.readByte()
        guard let kind = Kind(rawValue: byte & ~Mutation.sameKey) else {
            throw .unknown(what: "mutation", value: UInt64(byte))
        }
        let isSame = byte & Mutation.sameKey != 0
        if kind == .deleteAll || kind == .flush {
            guard !isSame else { throw .notCanonical(at: reader.offset) }
            self = try Mutation.decodeOperands(kind, .empty, &reader)
            return
        }
        let key: ByteString
        if isSame {
            guard let last else { throw .notCanonical(at: reader.offset) }
            key = last
        } else {
            key = try reader.readString()
            guard key != last else { throw .notCanonical(at: reader.offset) }
        }
        last = key
        self = try Mutation.decodeOperands(kind, key, &reader)
        guard self.kind == kind else { throw .notCanonical(at: reader.offset) }
    }

    private static func decodeOperands(
        _ kind: Kind, _ key: ByteString, _ reader: inout CompactReader
    ) throws(CompactDecodingError) -> Mutation {
        switch kind {
        case .deleteAll: .deleteAll
        case .delete: .delete(key)
        case .copy: .large(LazyMutationBatch(.copy(try reader.readString(), to: key)))
        case .flush: .large(LazyMutationBatch(.flush(database: try reader.readListIndex())))
        case .expire: .expire(key)
        case .persist: .setExpiry(key, nil)
        case .setExpiry: .setExpiry(key, WallTime(milliseconds: try reader.readSignedVarint()))
        case .setString: .setString(key, try reader.readString())
        case .editString: .editString(key, try reader.readString())
        case .addToString: .addToString(key, try reader.readSignedVarint())
        case .setField: .setField(key, field: try reader.readString(), try reader.readString())
        case .addToField: .addToField(key, field: try reader.readString(), try reader.readSignedVarint())
        case .removeField: .removeField(key, field: try reader.readString())
        case .addMember: .addMember(key, try reader.readString())
        case .removeMember: .removeMember(key, try reader.readString())
        case .setScore: .setScore(key, member: try reader.readString(), try reader.readScore())
        case .addToScore: .addToScore(key, member: try reader.readString(), try reader.readScore())
        case .removeScored: .removeScored(key, member: try reader.readString())
        case .setEntry, .setGroupRecord: .setEntry(key, id: try reader.readString(), try reader.readString())
        case .removeEntry, .removeGroupRecord: .removeEntry(key, id: try reader.readString())
        case .insertElements:
            .insertElements(key, index: try reader.readListIndex(), try reader.readStringList())
        case .setElement: .setElement(key, index: try reader.readListIndex(), try reader.readString())
        case .removeElements:
            .removeElements(key, index: try reader.readListIndex(), count: try reader.readListIndex())
        }
    }

    static func encoded(_ mutations: some Sequence<Mutation>) -> [UInt8] {
        var out = CompactWriter()
        var last: ByteString?
        for mutation in mutations { mutation.encode(into: &out, previousKey: &last) }
        return out.bytes
    }

    static func decodeAll(from reader: inout CompactReader) throws(CompactDecodingError) -> [Mutation] {
        var mutations: [Mutation] = []
        var last: ByteString?
        while reader.remaining > 0 { mutations.append(try Mutation(from: &reader, after: &last)) }
        return mutations
    }
}

extension CompactReader {
    fileprivate mutating func readScore() throws(CompactDecodingError) -> Double {
        Double(bitPattern: try readFixedUInt64())
    }

    fileprivate mutating func readListIndex() throws(CompactDecodingError) -> Int {
        let position = try readVarint()
        guard position <= UInt64(Int32.max) else { throw .tooLarge(what: "place", count: position) }
        return Int(position)
    }

    mutating func readStringList() throws(CompactDecodingError) -> [ByteString] {
        var strings: [ByteString] = []
        for _ in 0..<(try readItemCount(of: "strings")) { strings.append(try readString()) }
        return strings
    }
}
