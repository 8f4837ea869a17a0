/// A Redis glob pattern, with `*`, `?`, `[a-z]`, `[^a]` and `\`. Matching takes O(pattern length × text length) time.
package struct GlobPattern: Sendable {
    private let pattern: [UInt8]

    package init(_ pattern: [UInt8]) { self.pattern = pattern }

    /// Whether the pattern is `*`, which matches everything.
    package var matchesEverything: Bool { pattern == [UInt8(ascii: "*")] }

    package func matches(_ text: [UInt8], ignoringCase: Bool = false) -> Bool {
        text.withUnsafeBytes { matches($0, ignoringCase: ignoringCase) }
    }

    package func matches(_ text: UnsafeRawBufferPointer, ignoringCase: Bool = false) -> Bool {
        guard !text.isEmpty else { return pattern.isEmpty }
        var position = 0
        var index = 0
        // The backtracking point: if the pattern after the last `*` doesn't match, it is retried one byte later in the text.
        var retry: (position: Int, index: Int)?
        while index < text.count {
            if position < pattern.count, pattern[position] == UInt8(ascii: "*") {
                while position < pattern.count, pattern[position] == UInt8(ascii: "*") { position += 1 }
                if position == pattern.count { return true }
                retry = (position, index)
                continue
            }
            if position < pattern.count, let next = matchElement(position, text[index], ignoringCase) {
                position = next
                index += 1
                continue
            }
            guard let again = retry else { return false }
            retry = (again.position, again.index + 1)
            position = again.position
            index = again.index + 1
        }
        while position < pattern.count, pattern[position] == UInt8(ascii: "*") { position += 1 }
        return position == pattern.count
    }

    /// Matches one pattern element against `byte`. Returns the pattern position after the element, or nil if it doesn't match.
    private func matchElement(_ index: Int, _ byte: UInt8, _ ignoringCase: Bool) -> Int? {
        func fold(_ byte: UInt8) -> UInt8 { ignoringCase ? byte.lowercased : byte }
        switch pattern[index] {
        case UInt8(ascii: "?"): return index + 1
        case UInt8(ascii: "["): return matchCharacterClass(index + 1, fold(byte), fold)
        case UInt8(ascii: "\\") where index + 1 < pattern.count:
            return fold(pattern[index + 1]) == fold(byte) ? index + 2 : nil
        default: return fold(pattern[index]) == fold(byte) ? index + 1 : nil
        }
    }

    private func matchCharacterClass(_ start: Int, _ byte: UInt8, _ fold: (UInt8) -> UInt8) -> Int? {
        var position = start
        let isNegated = position < pattern.count && pattern[position] == UInt8(ascii: "^")
        if isNegated { position += 1 }
        var isIn = false
        // A character class without a closing `]` extends to the end of the pattern.
        while position < pattern.count, pattern[position] != UInt8(ascii: "]") {
            if pattern[position] == UInt8(ascii: "\\"), position + 1 < pattern.count {
                position += 1
                if pattern[position] == byte { isIn = true }
            } else if position + 2 < pattern.count, pattern[position + 1] == UInt8(ascii: "-") {
                let a = fold(pattern[position])
                let b = fold(pattern[position + 2])
                if byte >= min(a, b), byte <= max(a, b) { isIn = true }
                position += 2
            } else if fold(pattern[position]) == byte {
                isIn = true
            }
            position += 1
        }
        return isIn != isNegated ? min(position + 1, pattern.count) : nil
    }
}
