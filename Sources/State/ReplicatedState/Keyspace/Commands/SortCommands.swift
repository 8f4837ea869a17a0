// SORT and SORT_RO (Redis's sort.c).

extension Keyspace {
    private struct SortOptions {
        var isDescending = false
        var isAlphabetic = false
        var start: Int64 = 0
        var count: Int64 = -1
        /// The BY pattern that looks up each element's sort key, or nil to sort by the elements themselves.
        var by: SortPattern?
        /// Whether sorting is skipped, because the BY pattern has no `*`.
        var keepsOrder = false
        var gets: [SortPattern] = []
        var target: ByteString?
    }

    private struct SortItem {
        var element: ByteString
        /// The element's original index.
        var position: Int
        var score = 0.0
        /// The key for an ALPHA sort, or nil if the element has none.
        var text: ByteString?
    }

    mutating func executeSORT(isReadOnly: Bool) throws(RedisError) {
        var options = try parseSortOptions(isReadOnly: isReadOnly)
        let (elements, kind) = try elementsToSort(options)
        if options.keepsOrder, kind == .set, options.target != nil || isInScript {
            // A set is unordered, so sort it alphabetically to make the result deterministic.
            options.keepsOrder = false
            options.isAlphabetic = true
            options.by = nil
        }
        let chosen = Keyspace.rangeSelectedByLimit(
            start: options.start, count: options.count, total: elements.count)
        var rows = elements
        if options.keepsOrder {
            if options.isDescending, kind != .set { rows.reverse() }
        } else {
            rows = try sortedElements(elements, options)
        }
        var values: [ByteString?] = []
        for element in rows[chosen] {
            if options.gets.isEmpty { values.append(element) }
            for pattern in options.gets { values.append(lookUpSortPattern(pattern, for: element)) }
        }
        if let target = options.target {
            storeSortResult(values, under: target)
            return reply.writeInteger(values.count)
        }
        reply.writeArrayHeader(values.count)
        for value in values { if let value { reply.writeBulk(value) } else { reply.writeNull() } }
    }

    private func parseSortOptions(isReadOnly: Bool) throws(RedisError) -> SortOptions {
        var options = SortOptions()
        var position = 2
        while position < arguments.count {
            let word = arguments[position]
            let left = arguments.count - position - 1
            if word.equalsKeyword("asc") {
                options.isDescending = false
            } else if word.equalsKeyword("desc") {
                options.isDescending = true
            } else if word.equalsKeyword("alpha") {
                options.isAlphabetic = true
            } else if word.equalsKeyword("limit"), left >= 2 {
                (options.start, options.count) = (
                    try integerArgument(position + 1), try integerArgument(position + 2)
                )
                position += 2
            } else if !isReadOnly, word.equalsKeyword("store"), left >= 1 {
                options.target = arguments[position + 1]
                position += 1
            } else if word.equalsKeyword("by"), left >= 1 {
                let pattern = SortPattern(arguments[position + 1])
                options.by = pattern
                // As in Redis, once a BY pattern without `*` has disabled sorting, a later BY doesn't enable it again.
                if !pattern.hasStar { options.keepsOrder = true }
                position += 1
            } else if word.equalsKeyword("get"), left >= 1 {
                options.gets.append(SortPattern(arguments[position + 1]))
                position += 1
            } else {
                throw .syntax
            }
            position += 1
        }
        return options
    }

    private mutating func elementsToSort(
        _ options: SortOptions
    ) throws(RedisError) -> ([ByteString], Value.Kind) {
        guard let value = findValueForRead(arguments[1]) else { return ([], .list) }
        var elements: [ByteString] = []
        switch value {
        case .list(let list): for index in 0..<list.ring.count { elements.append(list.ring[index]) }
        case .set(let set): set.forEachMember { elements.append($0) }
        case .sorted(let sorted):
            sorted.isListpack = false
            sorted.tree.forEach(in: 0..<sorted.count) { elements.append($1) }
        case .integer, .text, .raw, .hash, .stream: throw .wrongType
        }
        return (elements, value.kind)
    }

    /// Returns the range of elements that `LIMIT start count` selects.
    private static func rangeSelectedByLimit(start: Int64, count: Int64, total: Int) -> Range<Int> {
        let first = Int(min(max(start, 0), Int64(total)))
        return first..<(count < 0 ? total : first + min(Int(count), total - first))
    }

    private mutating func storeSortResult(_ values: [ByteString?], under target: ByteString) {
        let list = ListObject()
        for value in values { list.ring.append(value ?? .empty) }
        if storeResultOrDeleteKeyIfEmpty(.list(list), under: target, isEmpty: values.isEmpty) {
            notifyKeyEvent(.list, "sortstore", target)
        }
    }

    // MARK: Sorting

    private mutating func sortedElements(
        _ elements: [ByteString], _ options: SortOptions
    ) throws(RedisError) -> [ByteString] {
        var weighed: [SortItem] = []
        var isNumeric = true
        for (index, element) in elements.enumerated() {
            var one = SortItem(element: element, position: index)
            let weight: ByteString? =
                if let by = options.by { lookUpSortPattern(by, for: element) } else { element }
            if options.isAlphabetic {
                // Without STORE, Redis compares C strings, which end at the first zero byte.
                one.text =
                    options.target != nil
                    ? weight : weight.map { ByteString(Array($0.bytes.prefix { $0 != 0 })) }
            } else if let weight {
                if let score = Keyspace.parseSortScore(weight) {
                    one.score = score
                } else {
                    isNumeric = false
                }
            }
            weighed.append(one)
        }
        guard isNumeric else { throw RedisError("One or more scores can't be converted into double") }
        if options.isAlphabetic {
            weighed.sort { Keyspace.precedesAlphabetically($0, $1, options) }
        } else {
            weighed.sort { Keyspace.precedesNumerically($0, $1, options) }
        }
        return weighed.map(\.element)
    }

    private static func precedesNumerically(_ a: SortItem, _ b: SortItem, _ options: SortOptions) -> Bool {
        let (low, high) = options.isDescending ? (b, a) : (a, b)
        if low.score != high.score { return low.score < high.score }
        return low.element < high.element
    }

    private static func precedesAlphabetically(_ a: SortItem, _ b: SortItem, _ options: SortOptions) -> Bool {
        if a.text == b.text { return a.position < b.position }
        let (low, high) = options.isDescending ? (b, a) : (a, b)
        guard let first = low.text else { return true }
        guard let second = high.text else { return false }
        return first < second
    }

    /// Parses a sort key like C's `strtod`. Leading white space is allowed, but trailing characters aren't.
    private static func parseSortScore(_ bytes: ByteString) -> Double? {
        let text = bytes.bytes.prefix { $0 != 0 }
        if text.isEmpty { return 0 }
        return ByteString(Array(text.drop { $0 == 32 || $0 >= 9 && $0 <= 13 })).double
    }

    // MARK: Patterns

    /// Returns the value that a BY or GET pattern refers to for `element`, or nil if there is none.
    private mutating func lookUpSortPattern(_ pattern: SortPattern, for element: ByteString) -> ByteString? {
        if pattern.isElement { return element }
        guard pattern.hasStar, let value = findValueForRead(pattern.substitutedKey(for: element)) else {
            return nil
        }
        guard let field = pattern.field else { return value.string }
        guard case .hash(let hash) = value else { return nil }
        return hash.table[field]
    }
}

/// A BY or GET pattern of SORT, such as `weight_*`, `object_*->name` or `#`, which looks up a value for each element.
private struct SortPattern {
    private let before: [UInt8]
    private let after: [UInt8]
    let hasStar: Bool
    let isElement: Bool
    /// The hash field, if the pattern names one.
    let field: ByteString?

    init(_ text: ByteString) {
        isElement = text == "#"
        let bytes = text.bytes
        guard let star = bytes.firstIndex(of: UInt8(ascii: "*")) else {
            before = bytes
            after = []
            hasStar = false
            field = nil
            return
        }
        hasStar = true
        before = Array(bytes[..<star])
        let rest = Array(bytes[(star + 1)...])
        let arrow = rest.indices.first { index in
            index + 1 < rest.count && rest[index] == UInt8(ascii: "-")
                && rest[index + 1] == UInt8(ascii: ">")
        }
        if let arrow, arrow + 2 < rest.count {
            after = Array(rest[..<arrow])
            field = ByteString(Array(rest[(arrow + 2)...]))
        } else {
            after = rest
            field = nil
        }
    }

    func substitutedKey(for element: ByteString) -> ByteString { ByteString(before + element.bytes + after) }
}
