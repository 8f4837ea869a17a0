// ZRANGE and its variants, which select by rank, by score or lexicographically (Redis's t_zset.c).

/// A range of scores; each end is inclusive or exclusive.
struct ScoreBounds {
    var (low, high) = (0.0, 0.0)
    var (isLowOpen, isHighOpen) = (false, false)

    init?(_ low: ByteString, _ high: ByteString) {
        guard let a = ScoreBounds.parseBound(low), let b = ScoreBounds.parseBound(high) else { return nil }
        (self.low, isLowOpen) = a
        (self.high, isHighOpen) = b
    }

    private static func parseBound(_ text: ByteString) -> (Double, Bool)? {
        let isOpen = text.first == UInt8(ascii: "(")
        let digits = isOpen ? ByteString(Array(text.bytes.dropFirst())) : text
        // C's strtod reads an empty string as zero.
        if digits.count == 0 { return (0, isOpen) }
        // Unlike a score, a bound may be outside the range of a Double, and then counts as infinite or zero.
        if let value = digits.double { return (value, isOpen) }
        guard
            let value = digits.withUnsafeBytes({
                DecimalText.textIfPossiblyNumeric($0).flatMap { Double($0) }
            }),
            !value.isNaN
        else { return nil }
        return (value, isOpen)
    }

    func ranks(in tree: ScoreTree) -> Range<Int> {
        let start = tree.countBefore { score, _ in isLowOpen ? score <= low : score < low }
        let end = tree.countBefore { score, _ in isHighOpen ? score < high : score <= high }
        return start < end ? start..<end : 0..<0
    }
}

/// A lexicographic range of members.
struct LexicographicBounds {
    private enum Bound {
        case least, greatest
        case name(ByteString, isOpen: Bool)
    }
    private let (low, high): (Bound, Bound)

    init?(_ low: ByteString, _ high: ByteString) {
        guard let a = LexicographicBounds.parseBound(low), let b = LexicographicBounds.parseBound(high) else {
            return nil
        }
        self.low = a
        self.high = b
    }

    private static func parseBound(_ text: ByteString) -> Bound? {
        let name = ByteString(Array(text.bytes.dropFirst()))
        switch text.bytes.first {
        case UInt8(ascii: "-"): return text.count == 1 ? .least : nil
        case UInt8(ascii: "+"): return text.count == 1 ? .greatest : nil
        case UInt8(ascii: "("): return .name(name, isOpen: true)
        case UInt8(ascii: "["): return .name(name, isOpen: false)
        default: return nil
        }
    }

    func ranks(in tree: ScoreTree) -> Range<Int> {
        let start =
            switch low {
            case .least: 0
            case .greatest: tree.count
            case .name(let name, let isOpen):
                tree.countBefore { _, member in isOpen ? !(name < member) : member < name }
            }
        let end =
            switch high {
            case .least: 0
            case .greatest: tree.count
            case .name(let name, let isOpen):
                tree.countBefore { _, member in isOpen ? member < name : !(name < member) }
            }
        return start < end ? start..<end : 0..<0
    }
}

extension Keyspace {
    /// How a range of a sorted set is given. The raw values are spelled as in the commands' names, such as `lex` in ZREMRANGEBYLEX.
    enum SortedSetRangeKind: String {
        case rank, score
        case name = "lex"
    }

    private struct SortedSetRangeOptions {
        var kind: SortedSetRangeKind?
        var reversed: Bool?
        var withScores = false
        var offset: Int64 = 0
        var limit: Int64 = -1
    }

    /// Implements ZRANGE and the older commands that it replaces. `first` is the index of the source key; `stores` is true for
    /// ZRANGESTORE.
    mutating func executeZRANGE(
        _ kind: SortedSetRangeKind? = nil, reversed: Bool? = nil, sourceKeyAt first: Int = 1,
        stores: Bool = false
    ) throws(RedisError) {
        var options = SortedSetRangeOptions(kind: kind, reversed: reversed)
        try parseRangeOptions(&options, from: first + 3, stores: stores)
        let kind = options.kind ?? .rank
        let isReversed = options.reversed ?? false
        if options.limit != -1, kind == .rank {
            throw RedisError(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
        }
        if options.withScores, kind == .name {
            throw RedisError("syntax error, WITHSCORES not supported in combination with BYLEX")
        }
        let (low, high) = isReversed && kind != .rank ? (first + 2, first + 1) : (first + 1, first + 2)
        let bounds = try parseRangeBounds(kind, lowAt: low, highAt: high)
        guard let object = try findSortedSetForRead(arguments[first]) else {
            if stores { storeZRANGESTOREResult([]) } else { reply.writeEmptyArray() }
            return
        }
        let ranks = selectedRanks(bounds, isReversed, options, object)
        var found: [(Double, ByteString)] = []
        object.tree.forEach(in: ranks) { found.append(($0, $1)) }
        if isReversed { found.reverse() }
        if stores { return storeZRANGESTOREResult(found) }
        writeScoredMembers(found, withScores: options.withScores)
    }

    private func parseRangeOptions(
        _ options: inout SortedSetRangeOptions, from start: Int, stores: Bool
    ) throws(RedisError) {
        let given = options.kind
        let direction = options.reversed
        var position = start
        while position < arguments.count {
            let word = arguments[position]
            if !stores, word.equalsKeyword("withscores") {
                options.withScores = true
            } else if word.equalsKeyword("limit"), position + 2 < arguments.count {
                options.offset = try integerArgument(position + 1)
                options.limit = try integerArgument(position + 2)
                position += 2
            } else if direction == nil, options.reversed == nil, word.equalsKeyword("rev") {
                options.reversed = true
            } else if given == nil, options.kind == nil, word.equalsKeyword("bylex") {
                options.kind = .name
            } else if given == nil, options.kind == nil, word.equalsKeyword("byscore") {
                options.kind = .score
            } else {
                throw .syntax
            }
            position += 1
        }
    }

    private enum SortedSetRangeBounds {
        case ranks(Int64, Int64)
        case scores(ScoreBounds)
        case names(LexicographicBounds)
    }

    private func parseRangeBounds(_ kind: SortedSetRangeKind, lowAt low: Int, highAt high: Int)
        throws(RedisError) -> SortedSetRangeBounds
    {
        switch kind {
        case .rank: return .ranks(try integerArgument(low), try integerArgument(high))
        case .score: return .scores(try parseScoreBounds(low, high))
        case .name: return .names(try parseLexicographicBounds(low, high))
        }
    }

    private func parseScoreBounds(_ low: Int, _ high: Int) throws(RedisError) -> ScoreBounds {
        guard let bounds = ScoreBounds(arguments[low], arguments[high]) else {
            throw RedisError("min or max is not a float")
        }
        return bounds
    }

    private func parseLexicographicBounds(_ low: Int, _ high: Int) throws(RedisError) -> LexicographicBounds {
        guard let bounds = LexicographicBounds(arguments[low], arguments[high]) else {
            throw RedisError("min or max not valid string range item")
        }
        return bounds
    }

    /// Returns the ranks that the bounds and LIMIT select, counted from the lowest score.
    private func selectedRanks(
        _ bounds: SortedSetRangeBounds, _ isReversed: Bool, _ options: SortedSetRangeOptions,
        _ object: SortedSetObject
    ) -> Range<Int> {
        var ranks: Range<Int>
        switch bounds {
        case .ranks(let start, let end):
            ranks = Keyspace.clampedRange(start, end, count: object.count) ?? 0..<0
            let count = object.count
            return isReversed && !ranks.isEmpty ? count - ranks.upperBound..<count - ranks.lowerBound : ranks
        case .scores(let scores): ranks = scores.ranks(in: object.tree)
        case .names(let names): ranks = names.ranks(in: object.tree)
        }
        guard options.offset >= 0, options.offset < ranks.count else { return 0..<0 }
        let left = ranks.count - Int(options.offset)
        let taken = options.limit < 0 ? left : min(left, Int(options.limit))
        let start = ranks.lowerBound + Int(options.offset)
        let end = ranks.upperBound - Int(options.offset)
        return isReversed ? end - taken..<end : start..<start + taken
    }

    /// Replies with an array of members and, optionally, their scores. In RESP3, each member and its score form a nested pair.
    mutating func writeScoredMembers(_ found: [(Double, ByteString)], withScores: Bool) {
        let nested = withScores && reply.isRESP3
        reply.writeArrayHeader(withScores && !nested ? found.count * 2 : found.count)
        for (score, member) in found {
            if nested { reply.writeArrayHeader(2) }
            reply.writeBulk(member)
            if withScores { reply.writeDouble(score) }
        }
    }

    private mutating func storeZRANGESTOREResult(_ found: [(Double, ByteString)]) {
        let result = SortedSetObject(hash: hash)
        for (score, member) in found { result.set(member, score, limits: settings) }
        if storeResultOrDeleteKeyIfEmpty(.sorted(result), under: arguments[1], isEmpty: found.isEmpty) {
            notifyKeyEvent(.sorted, "zrangestore", arguments[1])
        }
        reply.writeInteger(found.count)
    }

    // MARK: Counting and removing

    mutating func countSortedSetRange(_ kind: SortedSetRangeKind) throws(RedisError) {
        let bounds = try parseRangeBounds(kind, lowAt: 2, highAt: 3)
        guard let object = try findSortedSetForRead(arguments[1]) else { return reply.writeInteger(0) }
        reply.writeInteger(selectedRanks(bounds, false, SortedSetRangeOptions(), object).count)
    }

    mutating func removeSortedSetRange(_ kind: SortedSetRangeKind) throws(RedisError) {
        let bounds = try parseRangeBounds(kind, lowAt: 2, highAt: 3)
        let key = arguments[1]
        guard let (index, object) = try findSortedSetForWrite(key) else { return reply.writeInteger(0) }
        let ranks = selectedRanks(bounds, false, SortedSetRangeOptions(), object)
        if deferToBackgroundIfLarge(touching: ranks.count) { return }
        if ranks.count == object.count, ranks.count >= large.threshold, !settings.hasReplicas {
            recordMutation(.delete(databaseQualifiedKey(key)))
            notifyKeyEvent(.sorted, "zremrangeby\(kind.rawValue)", key)
            deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: true)
            return reply.writeInteger(ranks.count)
        }
        var members: [ByteString] = []
        object.tree.forEach(in: ranks) { members.append($1) }
        for member in members {
            _ = object.remove(member)
            recordMutation(.removeScored(databaseQualifiedKey(key), member: member))
        }
        if !members.isEmpty {
            notifyKeyEvent(.sorted, "zremrangeby\(kind.rawValue)", key)
            deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
        }
        reply.writeInteger(members.count)
    }
}
