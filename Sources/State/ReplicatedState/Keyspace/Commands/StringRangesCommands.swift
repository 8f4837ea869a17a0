// Strings as bytes: APPEND, GETRANGE, SETRANGE, STRLEN, LCS (t_string.c).

extension Keyspace {
    mutating func executeAPPEND() throws(RedisError) {
        let key = arguments[1]
        let more = arguments[2]
        guard let index = findItemIndex(key) else {
            addItem(key, Value(string: more))
            recordMutation(.editString(databaseQualifiedKey(key), more))
            notifyKeyEvent(.string, "append", key)
            return reply.writeInteger(more.count)
        }
        guard let length = value(at: index).stringLength else { throw .wrongType }
        guard length + more.count <= settings.stringBytesMaximum else { throw .tooLong }
        let whole = editString(at: index) { $0.append(contentsOf: more.bytes) }
        recordMutation(.editString(databaseQualifiedKey(key), whole))
        notifyKeyEvent(.string, "append", key)
        reply.writeInteger(whole.count)
    }

    mutating func executeSETRANGE() throws(RedisError) {
        let offset = try integerArgument(2)
        guard offset >= 0 else { throw RedisError("offset is out of range") }
        let key = arguments[1]
        let piece = arguments[3]
        let existing = findItemIndex(key)
        var length = 0
        if let existing {
            guard let count = value(at: existing).stringLength else { throw .wrongType }
            length = count
        }
        guard piece.count > 0 else { return reply.writeInteger(length) }
        guard offset <= settings.stringBytesMaximum - piece.count else { throw .tooLong }
        let index = existing ?? addItem(key, .raw(.empty))
        let start = Int(offset)
        let whole = editString(at: index) { bytes in
            if bytes.count < start + piece.count {
                bytes.append(contentsOf: repeatElement(0, count: start + piece.count - bytes.count))
            }
            bytes.replaceSubrange(start..<start + piece.count, with: piece.bytes)
        }
        recordMutation(.editString(databaseQualifiedKey(key), whole))
        notifyKeyEvent(.string, "setrange", key)
        reply.writeInteger(whole.count)
    }

    /// Modifies a string's bytes, in place unless they are shared, and returns the new string.
    ///
    /// - Parameter notes: whether to mark the key as changed. If false, call `didModifyItem` afterwards if the bytes have changed.
    mutating func editString(
        at index: Int, marksChanged notes: Bool = true, _ change: (inout [UInt8]) -> Void
    ) -> ByteString {
        var whole = value(at: index).string ?? .empty
        databases[selected].items[index].value.value = .integer(0)
        change(&whole.bytes)
        databases[selected].items[index].value.value = .raw(whole)
        if notes { didModifyItem(at: index) }
        return whole
    }

    mutating func replyWithStringLength() throws(RedisError) {
        guard let index = findItemIndexForRead(arguments[1]) else { return reply.writeInteger(0) }
        guard let length = value(at: index).stringLength else { throw .wrongType }
        reply.writeInteger(length)
    }

    mutating func executeGETRANGE() throws(RedisError) {
        let start = try integerArgument(2)
        let end = try integerArgument(3)
        guard let string = try findStringForRead(arguments[1]) else {
            return reply.writeBulk(ByteString.empty)
        }
        if start < 0, end < 0, start > end { return reply.writeBulk(ByteString.empty) }
        let count = Int64(string.count)
        let first = max(start < 0 ? start &+ count : start, 0)
        let last = min(max(end < 0 ? end &+ count : end, 0), count - 1)
        guard first <= last else { return reply.writeBulk(ByteString.empty) }
        string.withUnsafeBytes {
            reply.writeBulk(UnsafeRawBufferPointer(rebasing: $0[Int(first)...Int(last)]))
        }
    }

    mutating func executeLCS() throws(RedisError) {
        let values = (findValueForRead(arguments[1]), findValueForRead(arguments[2]))
        let notStrings = RedisError("The specified keys must contain string values")
        if let value = values.0, value.kind != .string { throw notStrings }
        if let value = values.1, value.kind != .string { throw notStrings }
        var wantsLength = false
        var wantsRanges = false
        var wantsLengths = false
        var least = 0
        var position = 3
        while position < arguments.count {
            let word = arguments[position]
            if word.equalsKeyword("idx") {
                wantsRanges = true
            } else if word.equalsKeyword("len") {
                wantsLength = true
            } else if word.equalsKeyword("withmatchlen") {
                wantsLengths = true
            } else if word.equalsKeyword("minmatchlen"), position + 1 < arguments.count {
                least = Int(max(try integerArgument(position + 1), 0))
                position += 1
            } else {
                throw .syntax
            }
            position += 1
        }
        if wantsLength, wantsRanges {
            throw RedisError("If you want both the length and indexes, please just use IDX.")
        }
        let a = values.0?.string?.bytes ?? []
        let b = values.1?.string?.bytes ?? []
        let (cells, over) = (a.count + 1).multipliedReportingOverflow(by: (b.count + 1) * 4)
        guard !over, cells <= settings.stringBytesMaximum else {
            throw RedisError(
                "Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
        }
        let common = CommonSubsequence(a, b)
        if wantsLength { return reply.writeInteger(common.length) }
        guard wantsRanges else { return reply.writeBulk(ByteString(common.reconstructSubsequence().bytes)) }
        let ranges = common.reconstructSubsequence().ranges.filter { $0.count >= least }
        reply.writeMapHeader(2)
        reply.writeBulk("matches")
        reply.writeArrayHeader(ranges.count)
        for range in ranges {
            reply.writeArrayHeader(wantsLengths ? 3 : 2)
            for start in [range.a, range.b] {
                reply.writeArrayHeader(2)
                reply.writeInteger(start)
                reply.writeInteger(start + range.count - 1)
            }
            if wantsLengths { reply.writeInteger(range.count) }
        }
        reply.writeBulk("len")
        reply.writeInteger(common.length)
    }
}

extension Value {
    /// A string's length in bytes; nil for other types.
    var stringLength: Int? {
        switch self {
        case .integer(let number): DecimalText.characterCount(of: number)
        case .text(let text), .raw(let text): text.count
        case .list, .hash, .set, .sorted, .stream: nil
        }
    }
}

/// The longest common subsequence of two strings, by dynamic programming over their prefixes.
private struct CommonSubsequence {
    let a: [UInt8]
    let b: [UInt8]
    private var lengths: [UInt32]

    init(_ a: [UInt8], _ b: [UInt8]) {
        self.a = a
        self.b = b
        let width = b.count + 1
        lengths = [UInt32](repeating: 0, count: (a.count + 1) * width)
        for (i, x) in a.enumerated() {
            for (j, y) in b.enumerated() {
                let above = lengths[i * width + j + 1]
                let before = lengths[(i + 1) * width + j]
                lengths[(i + 1) * width + j + 1] =
                    x == y ? lengths[i * width + j] + 1 : max(above, before)
            }
        }
    }

    var length: Int { Int(lengths[lengths.count - 1]) }

    private func lengthForPrefixes(_ i: Int, _ j: Int) -> UInt32 { lengths[i * (b.count + 1) + j] }

    struct MatchRange {
        var a: Int
        var b: Int
        var count: Int
    }

    /// Backtracks from the end of both strings, as Redis does, so that ties between equally long subsequences resolve in the same way.
    func reconstructSubsequence() -> (bytes: [UInt8], ranges: [MatchRange]) {
        var i = a.count
        var j = b.count
        var bytes: [UInt8] = []
        var ranges: [MatchRange] = []
        var open: MatchRange?
        while i > 0, j > 0 {
            if a[i - 1] == b[j - 1] {
                bytes.append(a[i - 1])
                if let range = open, range.a == i, range.b == j {
                    open = MatchRange(a: i - 1, b: j - 1, count: range.count + 1)
                } else {
                    if let range = open { ranges.append(range) }
                    open = MatchRange(a: i - 1, b: j - 1, count: 1)
                }
                i -= 1
                j -= 1
            } else {
                if let range = open { ranges.append(range) }
                open = nil
                if lengthForPrefixes(i - 1, j) > lengthForPrefixes(i, j - 1) { i -= 1 } else { j -= 1 }
            }
        }
        if let range = open { ranges.append(range) }
        return (bytes.reversed(), ranges)
    }
}
