// The text form of a join token, designed to be printed in groups, read aloud, typed in capitals or pasted with line breaks.
//
// The alphabet is Crockford's base 32, which omits I, L, O and U. Those letters are read as the characters that they resemble.
// Whitespace, all kinds of dashes and quotation marks are ignored, and full-width characters are accepted.
//
// If a token is invalid and not unusually long, every single-character substitution and every swap of adjacent characters is
// tried. If exactly one position can be corrected in this way, the error names its group.

import Primitives

package enum JoinTokenTextError: Error, Equatable, Sendable {
    case empty
    /// The text contains a character that can't occur in a join token.
    case foreign(Character)
    /// The token is truncated. `missing` is the number of missing characters, or nil if that is unknown.
    case incomplete(missing: Int?)
    case tooLong(by: Int)
    /// This group has a wrong character or two swapped ones. `group` counts from 1, and `text` is the group as entered.
    case mistyped(group: Int, text: String)
    case wrong
    case laterVersion
}

extension JoinToken {
    /// The token as text, in groups of five characters separated by dashes.
    package var text: String {
        let letters = Array(JoinTokenBase32.text(of: encoded))
        return stride(from: 0, to: letters.count, by: JoinTokenBase32.groupCount)
            .map { String(letters[$0..<min($0 + JoinTokenBase32.groupCount, letters.count)]) }
            .joined(separator: "-")
    }

    package init(typed text: String) throws(JoinTokenTextError) {
        let values = try JoinTokenBase32.decodeDigits(text)
        guard !values.isEmpty else { throw .empty }
        do throws(ParseError) {
            self = try JoinToken(values: values)
        } catch {
            if let error = JoinToken.findTypo(in: values) { throw error }
            switch error {
            case .length(nil): throw .incomplete(missing: nil)
            case .length(let expected?):
                let missing = JoinTokenBase32.characterCount(forByteCount: expected) - values.count
                throw missing > 0 ? .incomplete(missing: missing) : .tooLong(by: -missing)
            case .laterVersion: throw .laterVersion
            case .checksum, .malformed: throw .wrong
            }
        }
    }

    private init(values: [UInt8]) throws(ParseError) {
        let (bytes, isExact) = JoinTokenBase32.packBytes(fromDigits: values)
        try self.init(parsing: bytes)
        guard isExact else { throw .length(expected: bytes.count) }
    }

    /// Finds a typo: one changed letter, or two swapped ones, that would make the token valid.
    private static func findTypo(in values: [UInt8]) -> JoinTokenTextError? {
        guard values.count <= JoinTokenBase32.searchedMaximum else { return nil }
        let effects = values.indices.map {
            JoinTokenChecksum.checksumChanges(forCharacterAt: $0, tokenLength: values.count)
        }
        let wanted = JoinTokenChecksum.computedXORStoredChecksum(
            of: JoinTokenBase32.packBytes(fromDigits: values).bytes)
        var found: Set<Int> = []
        func recordTypoIfFixValidates(_ change: UInt8, at places: Range<Int>) {
            let effect = places.reduce(0) { $0 ^ effects[$1][Int(change)] }
            guard effect == wanted else { return }
            var tried = values
            for place in places { tried[place] ^= change }
            if (try? JoinToken(values: tried)) != nil { found.insert(places.lowerBound) }
        }
        for index in values.indices {
            for change in UInt8(1)..<32 { recordTypoIfFixValidates(change, at: index..<(index + 1)) }
            guard index > 0, values[index] != values[index - 1] else { continue }
            recordTypoIfFixValidates(values[index] ^ values[index - 1], at: (index - 1)..<(index + 1))
        }
        guard found.count == 1, let index = found.first else { return nil }
        let start = index - index % JoinTokenBase32.groupCount
        let group = values[start..<min(start + JoinTokenBase32.groupCount, values.count)]
        return .mistyped(
            group: start / JoinTokenBase32.groupCount + 1,
            text: String(group.map { JoinTokenBase32.alphabet[Int($0)] }))
    }
}

/// Computes the effect of typos on a token's checksum. CRC is linear, so the effect of flipping a bit doesn't depend on the other bits.
private enum JoinTokenChecksum {
    /// Returns the computed checksum XOR the one stored in the token, which is zero if they match.
    static func computedXORStoredChecksum(of bytes: [UInt8]) -> UInt32 {
        guard bytes.count > 4 else { return 1 }
        return CRC32C.checksum(Array(bytes.dropLast(4))) ^ bytes.suffix(4).reduce(0) { $0 << 8 | UInt32($1) }
    }

    /// Returns a table of how a typo in the character at `index` changes the result of `computedXORStoredChecksum`. The table's index is
    /// the mask of bits that the typo flips.
    static func checksumChanges(forCharacterAt index: Int, tokenLength count: Int) -> [UInt32] {
        var letters = [UInt8](repeating: 0, count: count)
        let nothing = computedXORStoredChecksum(of: JoinTokenBase32.packBytes(fromDigits: letters).bytes)
        var effects = [UInt32](repeating: 0, count: 32)
        for bit in 0..<5 {
            letters[index] = 1 << UInt8(bit)
            let effect =
                computedXORStoredChecksum(of: JoinTokenBase32.packBytes(fromDigits: letters).bytes) ^ nothing
            for change in 0..<32 where change >> bit & 1 == 1 { effects[change] ^= effect }
        }
        return effects
    }
}

private enum JoinTokenBase32 {
    static let alphabet = Array("0123456789abcdefghjkmnpqrstvwxyz")
    static let groupCount = 5
    /// The maximum token length, in characters, that is searched for typos. A token with host names may be longer.
    static let searchedMaximum = 160

    static func text(of bytes: [UInt8]) -> String {
        var text = ""
        var held = UInt32(0)
        var count = 0
        for byte in bytes {
            held = held << 8 | UInt32(byte)
            count += 8
            while count >= 5 {
                count -= 5
                text.append(alphabet[Int(held >> UInt32(count) & 31)])
            }
        }
        if count > 0 { text.append(alphabet[Int(held << UInt32(5 - count) & 31)]) }
        return text
    }

    static func characterCount(forByteCount count: Int) -> Int { (count * 8 + 4) / 5 }

    /// Decodes 5-bit values into bytes. `isExact` is true if the last character is needed and its padding bits are zero.
    static func packBytes(fromDigits values: [UInt8]) -> (bytes: [UInt8], isExact: Bool) {
        var bytes: [UInt8] = []
        var held = UInt32(0)
        var count = 0
        for value in values {
            held = held << 5 | UInt32(value)
            count += 5
            if count >= 8 {
                count -= 8
                bytes.append(UInt8(truncatingIfNeeded: held >> UInt32(count)))
            }
        }
        let rest = held & (1 << UInt32(count) - 1)
        return (bytes, count < 5 && rest == 0)
    }

    static func decodeDigits(_ text: String) throws(JoinTokenTextError) -> [UInt8] {
        var values: [UInt8] = []
        for character in text where !isSeparator(character) {
            guard let value = digitValue(of: character) else { throw .foreign(character) }
            values.append(value)
        }
        return values
    }

    private static func digitValue(of character: Character) -> UInt8? {
        guard character.unicodeScalars.count == 1, var scalar = character.unicodeScalars.first else {
            return nil
        }
        // Convert full-width characters, which East Asian keyboards may produce, to ASCII.
        if (0xFF01...0xFF5E).contains(scalar.value), let plain = Unicode.Scalar(scalar.value - 0xFEE0) {
            scalar = plain
        }
        guard scalar.isASCII else { return nil }
        let letter: Character =
            switch String(Character(scalar)).lowercased() {
            case "o": "0"
            case "i", "l": "1"
            case "u": "v"
            case let other: Character(other)
            }
        return alphabet.firstIndex(of: letter).map { UInt8($0) }
    }

    /// Whether the character is a separator, which is ignored.
    private static func isSeparator(_ character: Character) -> Bool {
        if character.isWhitespace { return true }
        return character.unicodeScalars.allSatisfy { scalar in
            switch scalar.properties.generalCategory {
            case .dashPunctuation, .initialPunctuation, .finalPunctuation, .format, .control: true
            default: "'\"`.,_−".unicodeScalars.contains(scalar)
            }
        }
    }
}
