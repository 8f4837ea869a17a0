// SCAN, HSCAN, SSCAN and ZSCAN (Redis's db.c).

import Primitives

extension Keyspace {
    private struct ScanOptions {
        var count = 10
        var pattern: GlobPattern?
        var kind: ByteString?
    }

    private func parseCursor(_ index: Int) throws(RedisError) -> UInt64 {
        let text = arguments[index].text
        // Like C's strtoul, accept a sign, and wrap a negative value around.
        let digits = text.first == "-" || text.first == "+" ? text.dropFirst() : text[...]
        if text.isEmpty { return 0 }
        guard digits.utf8.first.map({ $0 >= 48 && $0 <= 57 }) == true, let value = UInt64(digits) else {
            throw RedisError("invalid cursor")
        }
        return text.first == "-" ? 0 &- value : value
    }

    private func parseScanOptions(from start: Int, allowsTypeFilter ofKeys: Bool) throws(RedisError)
        -> ScanOptions
    {
        var options = ScanOptions()
        var position = start
        while position < arguments.count {
            guard position + 1 < arguments.count else { throw .syntax }
            if arguments[position].equalsKeyword("count") {
                let count = try integerArgument(position + 1)
                guard count >= 1 else { throw .syntax }
                options.count = Int(min(count, 1 << 40))
            } else if arguments[position].equalsKeyword("match") {
                let pattern = GlobPattern(arguments[position + 1])
                options.pattern = pattern.matchesEverything ? nil : pattern
            } else if ofKeys, arguments[position].equalsKeyword("type") {
                options.kind = arguments[position + 1].lowercased
            } else {
                throw .syntax
            }
            position += 2
        }
        return options
    }

    mutating func executeSCAN() throws(RedisError) {
        var cursor = try parseCursor(1)
        let options = try parseScanOptions(from: 2, allowsTypeFilter: true)
        databases[selected].items.rehashStep(16)
        let items = databases[selected].items
        var found: [ByteString] = []
        var rounds = options.count &* 10
        repeat {
            cursor = items.scan(cursor) { found.append(items[$0].key) }
            rounds -= 1
        } while cursor != 0 && rounds > 0 && found.count < options.count
        found.removeAll { key in
            if let pattern = options.pattern, !pattern.matches(key) { return true }
            guard let index = findItemIndex(key) else { return true }
            return options.kind.map { $0 != ByteString(value(at: index).kind.name) } ?? false
        }
        replyWithScanPage(cursor, found)
    }

    private mutating func replyWithScanPage(_ cursor: UInt64, _ found: [ByteString]) {
        reply.writeArrayHeader(2)
        reply.writeBulk(String(cursor))
        reply.writeArrayHeader(found.count)
        for item in found { reply.writeBulk(item) }
    }

    private mutating func replyWithEmptyScan() {
        reply.writeArrayHeader(2)
        reply.writeBulk("0")
        reply.writeEmptyArray()
    }

    mutating func scanHash() throws(RedisError) {
        var cursor = try parseCursor(2)
        guard let value = findValueForRead(arguments[1]) else { return replyWithEmptyScan() }
        guard case .hash(let hash) = value else { throw .wrongType }
        let options = try parseScanOptions(from: 3, allowsTypeFilter: false)
        if !hash.isListpack { hash.advanceRehash() }
        let table = hash.table
        var found: [ByteString] = []
        func appendFieldIfMatching(_ index: Int) {
            if let pattern = options.pattern, !pattern.matches(table[index].key) { return }
            found.append(table[index].key)
            found.append(table[index].value)
        }
        if hash.isListpack {
            for index in 0..<table.count { appendFieldIfMatching(index) }
            cursor = 0
        } else {
            var seen = 0
            var rounds = options.count &* 10
            repeat {
                cursor = table.scan(cursor) {
                    appendFieldIfMatching($0)
                    seen += 1
                }
                rounds -= 1
            } while cursor != 0 && rounds > 0 && seen < options.count
        }
        replyWithScanPage(cursor, found)
    }

    mutating func scanSet() throws(RedisError) {
        var cursor = try parseCursor(2)
        guard let value = findValueForRead(arguments[1]) else { return replyWithEmptyScan() }
        guard case .set(let set) = value else { throw .wrongType }
        let options = try parseScanOptions(from: 3, allowsTypeFilter: false)
        var found: [ByteString] = []
        var seen = 0
        var rounds = options.count &* 10
        repeat {
            cursor = set.scan(cursor) { member in
                seen += 1
                if options.pattern?.matches(member) ?? true { found.append(member) }
            }
            rounds -= 1
        } while cursor != 0 && rounds > 0 && seen < options.count
        replyWithScanPage(cursor, found)
    }

    mutating func scanSortedSet() throws(RedisError) {
        var cursor = try parseCursor(2)
        guard let value = findValueForRead(arguments[1]) else { return replyWithEmptyScan() }
        guard case .sorted(let sorted) = value else { throw .wrongType }
        let options = try parseScanOptions(from: 3, allowsTypeFilter: false)
        if !sorted.isListpack { sorted.advanceRehash() }
        let table = sorted.table
        var found: [ByteString] = []
        func appendMemberIfMatching(_ member: ByteString, _ score: Double) {
            if let pattern = options.pattern, !pattern.matches(member) { return }
            found.append(member)
            found.append(
                sorted.isListpack
                    ? Keyspace.listpackScoreText(score) : ByteString(DecimalText.formatScore(score)))
        }
        if sorted.isListpack {
            sorted.tree.forEach(in: 0..<sorted.count) { appendMemberIfMatching($1, $0) }
            cursor = 0
        } else {
            var seen = 0
            var rounds = options.count &* 10
            repeat {
                cursor = table.scan(cursor) {
                    appendMemberIfMatching(table[$0].key, table[$0].value)
                    seen += 1
                }
                rounds -= 1
            } while cursor != 0 && rounds > 0 && seen < options.count
        }
        replyWithScanPage(cursor, found)
    }

    /// Formats a score as Redis's listpack encoding stores it, with whole numbers as integers.
    private static func listpackScoreText(_ score: Double) -> ByteString {
        guard score == score.rounded(.towardZero), abs(score) < 0x1p62 else {
            return ByteString(DecimalText.formatScore(score))
        }
        return ByteString(DecimalText.bytes(of: Int64(score)))
    }
}
