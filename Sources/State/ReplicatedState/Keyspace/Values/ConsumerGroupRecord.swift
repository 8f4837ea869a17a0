// The representation of a consumer group in mutations, logs and replicas: values in its stream, under names that aren't entry IDs.
//
// Theory of operation
//
//   A stream is a map from names to bytes. A name of 16 bytes is an entry's ID. A longer name identifies a group record, and
//   consists of its kind, an ID, the group's name and possibly a consumer's name. Each record is set and removed independently,
//   so the eventually consistent store merges groups like entries, without knowing about them. A group's state depends only on
//   its records, not on their order; see `StreamConsumerGroup`.

/// A single record of a consumer group's state. A nil value removes the record.
enum ConsumerGroupRecord {
    /// The group's starting position: the group delivers the stream entries after this ID. `read` is the number of entries that
    /// were read up to this ID.
    case start(EntryID, read: Int64?)
    /// The highest entry ID that the consumer group has delivered. The eventually consistent store needs this record, because its
    /// deliveries don't update the group's `start` record.
    case progress(StreamConsumerGroup.ReadPosition?)
    /// The time at which the consumer was created, or last read or claimed entries.
    case consumer(ByteString, seen: Int64?)
    case delivery(EntryID, StreamConsumerGroup.Delivery?)
    /// Marks the stream entry with this ID and content fingerprint as needing no further delivery: the entry was acknowledged, or
    /// was delivered with NOACK.
    case done(EntryID, fingerprint: UInt64?)

    /// Returns whether a name in a stream identifies a group record rather than an entry.
    static func isRecordName(_ name: ByteString) -> Bool { name.count > 16 }

    func asMutation(streamKey key: ByteString, groupName group: ByteString) -> Mutation {
        var (name, value) = (CompactWriter(), CompactWriter())
        func writeRecordNamePrefix(_ kind: UInt8, _ id: EntryID = .least) {
            name.writeByte(kind)
            name.writeEntryID(id)
            name.writeString(group)
        }
        switch self {
        case .start(let id, let read):
            writeRecordNamePrefix(1, id)
            if let read { value.writeSignedVarint(read) }
        case .progress(let position):
            writeRecordNamePrefix(2)
            guard let position else { break }
            value.writeEntryID(position.id)
            value.writeSignedVarint(position.read)
        case .consumer(let consumer, let seen):
            writeRecordNamePrefix(3)
            name.writeString(consumer)
            if let seen { value.writeSignedVarint(seen) }
        case .delivery(let id, let delivery):
            writeRecordNamePrefix(4, id)
            guard let delivery else { break }
            value.writeString(delivery.consumer)
            value.writeSignedVarint(delivery.time)
            value.writeSignedVarint(delivery.count)
            value.writeVarint(delivery.fingerprint)
        case .done(let id, let fingerprint):
            writeRecordNamePrefix(5, id)
            if let fingerprint { value.writeVarint(fingerprint) }
        }
        return value.bytes.isEmpty
            ? .removeEntry(key, id: ByteString(name.bytes))
            : .setEntry(key, id: ByteString(name.bytes), ByteString(value.bytes))
    }

    /// Decodes a group record. An unreadable value is treated as a removal. Returns nil if the name is malformed or of an unknown kind.
    static func decode(_ bytes: ByteString, _ content: ByteString?) -> (
        group: ByteString, ConsumerGroupRecord
    )? {
        var (name, value) = (CompactReader(bytes.bytes), CompactReader(content?.bytes ?? []))
        guard let kind = try? name.readByte(), let id = try? name.readEntryID(),
            let group = try? name.readString()
        else {
            return nil
        }
        let record: ConsumerGroupRecord
        switch kind {
        case 1: record = .start(id, read: try? value.readSignedVarint())
        case 2 where id == .least:
            record = .progress(
                try? StreamConsumerGroup.ReadPosition(id: value.readEntryID(), read: value.readSignedVarint())
            )
        case 3 where id == .least:
            guard let consumer = try? name.readString() else { return nil }
            record = .consumer(consumer, seen: try? value.readSignedVarint())
        case 4:
            let delivery: StreamConsumerGroup.Delivery? = try? StreamConsumerGroup.Delivery(
                consumer: value.readString(), time: value.readSignedVarint(), count: value.readSignedVarint(),
                fingerprint: value.readVarint())
            record = .delivery(id, delivery)
        case 5: record = .done(id, fingerprint: try? value.readVarint())
        default: return nil
        }
        return name.remaining == 0 ? (group, record) : nil
    }

    /// The record with its timestamp set to zero. Digests use this form, so that they don't depend on when the commands ran.
    var withoutTime: ConsumerGroupRecord {
        switch self {
        case .consumer(let name, _?): return .consumer(name, seen: 0)
        case .delivery(let id, var delivery?):
            delivery.time = 0
            return .delivery(id, delivery)
        default: return self
        }
    }
}

extension Mutation {
    /// Whether the mutation changes a consumer group, which WATCH ignores.
    var changesConsumerGroup: Bool {
        switch self {
        case .setEntry(_, let name, _), .removeEntry(_, let name): ConsumerGroupRecord.isRecordName(name)
        default: false
        }
    }
}

extension CompactWriter {
    mutating func writeEntryID(_ id: EntryID) {
        writeFixedUInt64(id.milliseconds)
        writeFixedUInt64(id.sequence)
    }
}

extension CompactReader {
    mutating func readEntryID() throws(CompactDecodingError) -> EntryID {
        EntryID(milliseconds: try readFixedUInt64(), sequence: try readFixedUInt64())
    }
}
