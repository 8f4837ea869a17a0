// The binary encoding of a replicated operation: a code, the key, and the code's operands. A replica is encoded as an index into
// the replica table of the enclosing batch of changes (the delta).

extension CRDTOperation {
    private enum Code: UInt8 {
        case deleteAll = 0
        case delete, expire, setExpiry, persist
        case setString, addToString, setField, addToField, removeField, addMember, removeMember
        case setScore, addToScore, removeScored, insert, setElement, removeElements, seal, begin
        case setEntry, removeEntry

        var hasKey: Bool { self != .deleteAll && self != .seal && self != .begin }
    }

    private static let freshBit: UInt8 = 0x80
    private static let resetsBit: UInt8 = 0x40

    private var code: Code {
        switch action {
        case .deleteAll: .deleteAll
        case .delete: .delete
        case .expire: .expire
        case .setExpiry(let time): time == nil ? .persist : .setExpiry
        case .setString: .setString
        case .addToString: .addToString
        case .setField: .setField
        case .addToField: .addToField
        case .removeField: .removeField
        case .addMember: .addMember
        case .removeMember: .removeMember
        case .setScore: .setScore
        case .addToScore: .addToScore
        case .removeScored: .removeScored
        case .insert: .insert
        case .setElement: .setElement
        case .removeElements: .removeElements
        case .seal: .seal
        case .begin: .begin
        case .setEntry: .setEntry
        case .removeEntry: .removeEntry
        }
    }

    private var resets: [ObservedCounterTotal] {
        switch action {
        case .deleteAll(let resets), .delete(let resets), .expire(let resets), .setString(_, let resets),
            .setField(_, _, let resets), .removeField(_, let resets), .setScore(_, _, let resets),
            .removeScored(_, let resets):
            resets
        default: []
        }
    }

    /// Encodes a `setString` operation that carries no `ObservedCounterTotal`. Produces the same bytes as `encode`.
    static func encodePlainSetStringOperation(
        _ key: ByteString, isFresh: Bool, _ value: ByteString, into out: inout CompactWriter
    ) {
        let head = Code.setString.rawValue | (isFresh ? freshBit : 0)
        guard key.count < 0x80, value.count < 0x80 else {
            out.writeByte(head)
            out.writeString(key)
            return out.writeString(value)
        }
        // Assemble short strings in a temporary buffer, so that the output is appended to only once.
        let count = 3 + key.count + value.count
        key.withUnsafeBytes { key in
            value.withUnsafeBytes { value in
                withUnsafeTemporaryAllocation(byteCount: count, alignment: 1) { piece in
                    let middle = 2 + key.count
                    piece[0] = head
                    piece[1] = UInt8(truncatingIfNeeded: key.count)
                    UnsafeMutableRawBufferPointer(rebasing: piece[2..<middle]).copyMemory(from: key)
                    piece[middle] = UInt8(truncatingIfNeeded: value.count)
                    UnsafeMutableRawBufferPointer(rebasing: piece[(middle + 1)...]).copyMemory(from: value)
                    out.bytes.append(contentsOf: piece)
                }
            }
        }
    }

    func encode(into out: inout CompactWriter, _ table: [ReplicaID]) {
        let resets = resets
        out.writeByte(
            code.rawValue | (isFresh ? CRDTOperation.freshBit : 0)
                | (resets.isEmpty ? 0 : CRDTOperation.resetsBit))
        if code.hasKey { out.writeString(key) }
        switch action {
        case .deleteAll, .delete, .expire, .begin: break
        case .setExpiry(let time): if let time { out.writeSignedVarint(time) }
        case .setString(let value, _): out.writeString(value)
        case .addToString(let increment): increment.encode(into: &out, table, isFloating: false)
        case .setField(let field, let value, _):
            out.writeString(field)
            out.writeString(value)
        case .addToField(let field, let increment):
            out.writeString(field)
            increment.encode(into: &out, table, isFloating: false)
        case .setEntry(let id, let value):
            out.writeString(id)
            out.writeString(value)
        case .removeField(let name, _), .addMember(let name), .removeMember(let name),
            .removeScored(let name, _), .removeEntry(let name):
            out.writeString(name)
        case .setScore(let member, let score, _):
            out.writeString(member)
            out.writeFixedUInt64(score)
        case .addToScore(let member, let increment):
            out.writeString(member)
            increment.encode(into: &out, table, isFloating: true)
        case .insert(let path, let values):
            path.encode(into: &out, table)
            out.writeVarint(UInt64(values.count))
            for value in values { out.writeString(value) }
        case .setElement(let path, let value):
            path.encode(into: &out, table)
            out.writeString(value)
        case .removeElements(let paths):
            out.writeVarint(UInt64(paths.count))
            for path in paths { path.encode(into: &out, table) }
        case .seal(let dot): dot.encode(into: &out, table)
        }
        guard !resets.isEmpty else { return }
        out.writeVarint(UInt64(resets.count))
        for reset in resets { reset.encode(into: &out, table) }
    }

    init(from reader: inout CompactReader, _ table: [ReplicaID]) throws(CompactDecodingError) {
        let start = reader.offset
        let head = try reader.readByte()
        guard let code = Code(rawValue: head & 0x3F) else {
            throw .unknown(what: "operation", value: UInt64(head & 0x3F))
        }
        let key = code.hasKey ? try reader.readString() : ByteString([])
        var action = try CRDTOperation.decodeAction(of: code, &reader, table)
        if head & CRDTOperation.resetsBit != 0 {
            let count = try reader.readItemCount(of: "resets", minimumItemSize: 4)
            guard count > 0 else { throw .notCanonical(at: start) }
            var resets: [ObservedCounterTotal] = []
            for _ in 0..<count { resets.append(try ObservedCounterTotal(from: &reader, table)) }
            guard let with = action.replacingObservedSums(with: resets) else {
                throw .notCanonical(at: start)
            }
            action = with
        }
        self.init(key: key, isFresh: head & CRDTOperation.freshBit != 0, action: action)
    }

    private static func decodeAction(
        of code: Code, _ reader: inout CompactReader, _ table: [ReplicaID]
    ) throws(CompactDecodingError) -> Action {
        switch code {
        case .deleteAll: .deleteAll([])
        case .delete: .delete([])
        case .expire: .expire([])
        case .setExpiry: .setExpiry(try reader.readSignedVarint())
        case .persist: .setExpiry(nil)
        case .setString: .setString(try reader.readString(), [])
        case .addToString: .addToString(try SumIncrement(from: &reader, table, isFloating: false))
        case .setField: .setField(try reader.readString(), try reader.readString(), [])
        case .addToField:
            .addToField(try reader.readString(), try SumIncrement(from: &reader, table, isFloating: false))
        case .removeField: .removeField(try reader.readString(), [])
        case .addMember: .addMember(try reader.readString())
        case .removeMember: .removeMember(try reader.readString())
        case .setScore: .setScore(try reader.readString(), try reader.readScoreBits(), [])
        case .addToScore:
            .addToScore(try reader.readString(), try SumIncrement(from: &reader, table, isFloating: true))
        case .removeScored: .removeScored(try reader.readString(), [])
        case .insert: try decodeInsertion(&reader, table)
        case .setElement: .setElement(try GlobalListPosition(from: &reader, table), try reader.readString())
        case .removeElements: .removeElements(try decodeListPositions(&reader, table))
        case .seal: .seal(try Dot(from: &reader, table))
        case .begin: .begin
        case .setEntry: .setEntry(try reader.readString(), try reader.readString())
        case .removeEntry: .removeEntry(try reader.readString())
        }
    }

    private static func decodeInsertion(
        _ reader: inout CompactReader, _ table: [ReplicaID]
    ) throws(CompactDecodingError) -> Action {
        let path = try GlobalListPosition(from: &reader, table)
        let count = try reader.readItemCount(of: "elements")
        guard count > 0 else { throw .notCanonical(at: reader.offset) }
        var values: [ByteString] = []
        values.reserveCapacity(count)
        for _ in 0..<count { values.append(try reader.readString()) }
        return .insert(path, values)
    }

    private static func decodeListPositions(
        _ reader: inout CompactReader, _ table: [ReplicaID]
    ) throws(CompactDecodingError) -> [GlobalListPosition] {
        let count = try reader.readItemCount(of: "elements")
        var paths: [GlobalListPosition] = []
        for _ in 0..<count { paths.append(try GlobalListPosition(from: &reader, table)) }
        return paths
    }
}

extension CRDTOperation.Action {
    /// Returns this action with its list of counter totals replaced by `resets`, or nil if this kind of action has no such list.
    fileprivate func replacingObservedSums(with resets: [ObservedCounterTotal]) -> CRDTOperation.Action? {
        switch self {
        case .deleteAll: .deleteAll(resets)
        case .delete: .delete(resets)
        case .expire: .expire(resets)
        case .setString(let value, _): .setString(value, resets)
        case .setField(let field, let value, _): .setField(field, value, resets)
        case .removeField(let field, _): .removeField(field, resets)
        case .setScore(let member, let score, _): .setScore(member, score, resets)
        case .removeScored(let member, _): .removeScored(member, resets)
        default: nil
        }
    }
}

// MARK: - Encoding of operands

extension Dot {
    func encode(into out: inout CompactWriter, _ table: [ReplicaID]) {
        out.writeVarint(UInt64(table.firstIndex(of: replica) ?? 0))
        out.writeVarint(counter)
    }

    init(from reader: inout CompactReader, _ table: [ReplicaID]) throws(CompactDecodingError) {
        let index = try reader.readVarint()
        guard index < UInt64(table.count) else { throw .unknown(what: "replica", value: index) }
        self.init(table[Int(index)], try reader.readChangeCounter())
    }
}

extension CompactReader {
    mutating func readChangeCounter() throws(CompactDecodingError) -> UInt64 {
        let counter = try readVarint()
        guard counter > 0, counter <= CompactChangeID.counterMaximum else {
            throw .tooLarge(what: "counter", count: counter)
        }
        return counter
    }

    mutating func readScoreBits() throws(CompactDecodingError) -> UInt64 {
        let bits = try readFixedUInt64()
        guard !Double(bitPattern: bits).isNaN else { throw .unknown(what: "score", value: bits) }
        return bits
    }
}

extension ObservedCounterTotal {
    fileprivate func encode(into out: inout CompactWriter, _ table: [ReplicaID]) {
        start.encode(into: &out, table)
        out.writeVarint(last)
        out.writeFixedUInt64(total)
    }

    fileprivate init(from reader: inout CompactReader, _ table: [ReplicaID]) throws(CompactDecodingError) {
        start = try Dot(from: &reader, table)
        last = try reader.readChangeCounter()
        total = try reader.readFixedUInt64()
    }
}

extension SumIncrement {
    fileprivate func encode(into out: inout CompactWriter, _ table: [ReplicaID], isFloating: Bool) {
        out.writeVarint(start << 1 | (base == nil ? 0 : 1))
        base?.encode(into: &out, table)
        for bits in [amount, before] {
            if isFloating {
                out.writeFixedUInt64(bits)
            } else {
                out.writeSignedVarint(Int64(bitPattern: bits))
            }
        }
    }

    fileprivate init(
        from reader: inout CompactReader, _ table: [ReplicaID], isFloating: Bool
    ) throws(CompactDecodingError) {
        let head = try reader.readVarint()
        start = head >> 1
        guard start > 0, start <= CompactChangeID.counterMaximum else {
            throw .tooLarge(what: "counter", count: start)
        }
        base = head & 1 == 0 ? nil : try Dot(from: &reader, table)
        amount = isFloating ? try reader.readScoreBits() : UInt64(bitPattern: try reader.readSignedVarint())
        before = isFloating ? try reader.readScoreBits() : UInt64(bitPattern: try reader.readSignedVarint())
    }
}

extension GlobalListPosition {
    fileprivate func encode(into out: inout CompactWriter, _ table: [ReplicaID]) {
        out.writeVarint(UInt64(steps.count))
        for step in steps {
            out.writeSignedVarint(step.digit)
            step.dot.encode(into: &out, table)
            out.writeVarint(step.offset)
        }
    }

    fileprivate init(from reader: inout CompactReader, _ table: [ReplicaID]) throws(CompactDecodingError) {
        let count = try reader.readItemCount(of: "steps", minimumItemSize: 4)
        guard count > 0 else { throw .notCanonical(at: reader.offset) }
        steps = []
        for _ in 0..<count {
            let digit = try reader.readSignedVarint()
            let dot = try Dot(from: &reader, table)
            steps.append(Step(digit: digit, dot: dot, offset: try reader.readVarint()))
        }
    }
}
