// The binary encoding of a key's contents. Each change ID (a "dot") names its replica by an index into the table of replicas in
// the stream's header.

import Primitives

extension CRDTKeyEntry.Contents {
    private enum ContentTypeTag: UInt8 {
        case string = 1
        case hash, list, members, scores, expiry, entries
    }

    func encode(into out: inout CompactWriter, _ replicas: ReplicaIndexTable) {
        if let string {
            out.writeByte(ContentTypeTag.string.rawValue)
            string.encode(into: &out) { $1.writeString($0) }
        }
        hash.encode(as: ContentTypeTag.hash.rawValue, into: &out) { $1.writeString($0) }
        if !list.isEmpty {
            out.writeByte(ContentTypeTag.list.rawValue)
            out.writeVarint(UInt64(list.count))
            for element in list.elements {
                out.writeVarint(UInt64(element.position.count))
                for step in element.position.steps {
                    out.writeSignedVarint(step.digit)
                    out.writeDot(step.dot)
                    out.writeVarint(step.offset)
                }
                element.cell.encode(into: &out) { $1.writeString($0) }
            }
        }
        members.encode(as: ContentTypeTag.members.rawValue, into: &out) { _, _ in }
        scores.encode(as: ContentTypeTag.scores.rawValue, into: &out) { $1.writeFixedUInt64($0.bits) }
        if let expiry {
            out.writeByte(ContentTypeTag.expiry.rawValue)
            expiry.encode(into: &out) { $1.writeSignedVarint($0.milliseconds) }
        }
        entries.encode(as: ContentTypeTag.entries.rawValue, into: &out) { $1.writeString($0) }
    }

    init(from reader: inout CompactReader, _ table: [ReplicaID]) throws(CompactDecodingError) {
        self.init()
        var last: UInt8 = 0
        while reader.remaining > 0 {
            let code = try reader.readByte()
            guard code > last, let part = ContentTypeTag(rawValue: code) else {
                throw .unknown(what: "part", value: UInt64(code))
            }
            last = code
            switch part {
            case .string: string = try CRDTCell(from: &reader, table, CellValueDecoders.decodeString)
            case .hash: hash = try CRDTCellCollection(from: &reader, table, CellValueDecoders.decodeString)
            case .list: list = try ReplicatedList(from: &reader, table)
            case .members:
                members = try CRDTCellCollection(
                    from: &reader, table, CellValueDecoders.decodeSetMemberPresence)
            case .scores: scores = try CRDTCellCollection(from: &reader, table, CellValueDecoders.decodeScore)
            case .expiry: expiry = try CRDTCell(from: &reader, table, CellValueDecoders.decodeExpiry)
            case .entries:
                entries = try CRDTCellCollection(from: &reader, table, CellValueDecoders.decodeString)
            }
        }
        guard last > 0 else { throw .truncated(at: reader.offset) }
    }
}

/// The decoders for the values that a `CRDTCell` can hold: strings, set membership, scores and expiry times.
private enum CellValueDecoders {
    static func decodeString(_ reader: inout CompactReader) throws(CompactDecodingError) -> ByteString {
        try reader.readString()
    }
    static func decodeSetMemberPresence(_ reader: inout CompactReader) throws(CompactDecodingError)
        -> SetMemberPresence
    { SetMemberPresence() }
    static func decodeScore(_ reader: inout CompactReader) throws(CompactDecodingError) -> SortedSetScore {
        SortedSetScore(bits: try reader.readScoreBits())
    }
    static func decodeExpiry(_ reader: inout CompactReader) throws(CompactDecodingError) -> KeyExpiry {
        KeyExpiry(milliseconds: try reader.readSignedVarint())
    }
}

extension CompactWriter {
    fileprivate mutating func writeDot(_ dot: CompactChangeID) {
        writeVarint(UInt64(dot.replica))
        writeVarint(dot.counter)
    }
}

extension CompactReader {
    fileprivate mutating func readDot(_ table: [ReplicaID]) throws(CompactDecodingError) -> CompactChangeID {
        let position = try readVarint()
        guard position < UInt64(table.count) else { throw .unknown(what: "replica", value: position) }
        guard table[Int(position)] != ReplicaIndexTable.nobody else {
            throw .unknown(what: "replica", value: position)
        }
        return CompactChangeID(Int(position), try readChangeCounter())
    }
}

extension CRDTCell {
    fileprivate func encode(into out: inout CompactWriter, _ value: (Value, inout CompactWriter) -> Void) {
        let parts = parts
        // A header of zero stands for the common case: a single value and no increments.
        let head = parts.registers.count == 1 && parts.sums.isEmpty ? 0 : parts.registers.count + 1
        out.writeVarint(UInt64(head))
        for register in parts.registers {
            out.writeDot(register.dot)
            out.writeVarint(register.time.raw)
            value(register.value, &out)
        }
        guard head > 0 else { return }
        out.writeVarint(UInt64(parts.sums.count))
        for sum in parts.sums {
            out.writeDot(sum.start)
            out.writeByte(sum.base == .none ? 0 : 1)
            if sum.base != .none { out.writeDot(sum.base) }
            out.writeVarint(sum.last)
            out.writeFixedUInt64(sum.total)
            out.writeVarint(sum.floor)
            out.writeFixedUInt64(sum.floorTotal)
        }
    }

    fileprivate init(
        from reader: inout CompactReader, _ table: [ReplicaID],
        _ value: (inout CompactReader) throws(CompactDecodingError) -> Value
    ) throws(CompactDecodingError) {
        let head = try reader.readVarint()
        let count = head == 0 ? 1 : head - 1
        guard count <= UInt64(reader.remaining) else { throw .tooLarge(what: "values", count: count) }
        var parts = ValuesAndSums()
        for _ in 0..<count {
            let dot = try reader.readDot(table)
            let time = HybridTimestamp(raw: try reader.readVarint())
            parts.registers.append(TimestampedValue(dot: dot, time: time, value: try value(&reader)))
        }
        if head > 0 {
            for _ in 0..<(try reader.readItemCount(of: "sums", minimumItemSize: 20)) {
                let start = try reader.readDot(table)
                let flag = try reader.readByte()
                guard flag <= 1 else { throw .unknown(what: "flag", value: UInt64(flag)) }
                let base = flag == 1 ? try reader.readDot(table) : .none
                var sum = IncrementSum(
                    start: start, base: base, last: try reader.readChangeCounter(),
                    total: try reader.readFixedUInt64())
                sum.floor = try reader.readVarint()
                sum.floorTotal = try reader.readFixedUInt64()
                parts.sums.append(sum)
            }
        }
        self.init(parts)
    }
}

extension CRDTCellCollection {
    fileprivate func encode(
        as part: UInt8, into out: inout CompactWriter, _ value: (Value, inout CompactWriter) -> Void
    ) {
        guard !isEmpty else { return }
        out.writeByte(part)
        out.writeVarint(UInt64(cells.count))
        for name in names {
            out.writeString(name)
            self[name]?.encode(into: &out, value)
        }
    }

    fileprivate init(
        from reader: inout CompactReader, _ table: [ReplicaID],
        _ value: (inout CompactReader) throws(CompactDecodingError) -> Value
    ) throws(CompactDecodingError) {
        self.init()
        let count = try reader.readItemCount(of: "elements", minimumItemSize: 2)
        var last: ByteString?
        for _ in 0..<count {
            let name = try reader.readString()
            guard last.map({ $0 < name }) ?? true else { throw .notCanonical(at: reader.offset) }
            last = name
            insert(name, try CRDTCell(from: &reader, table, value))
        }
    }
}

extension ReplicatedList {
    fileprivate init(from reader: inout CompactReader, _ table: [ReplicaID]) throws(CompactDecodingError) {
        let count = try reader.readItemCount(of: "elements", minimumItemSize: 6)
        var elements: [Element] = []
        for _ in 0..<count {
            var steps: [LocalListPosition.PathComponent] = []
            for _ in 0..<(try reader.readItemCount(of: "steps", minimumItemSize: 4)) {
                let digit = try reader.readSignedVarint()
                let dot = try reader.readDot(table)
                steps.append(
                    LocalListPosition.PathComponent(digit: digit, dot: dot, offset: try reader.readVarint()))
            }
            guard !steps.isEmpty else { throw .notCanonical(at: reader.offset) }
            let cell = try CRDTCell(from: &reader, table, CellValueDecoders.decodeString)
            elements.append(Element(position: LocalListPosition(steps), cell: cell))
        }
        self.init(elements)
    }
}
