// A JSON value (RFC 8259). The parser accepts unknown and duplicate keys. Key order and the digits of numbers are preserved, so
// that a sidecar's response can be passed on unchanged.

package indirect enum JSON: Hashable, Sendable {
    case null
    case bool(Bool)
    /// A number, stored as it was written.
    case number(String)
    case text(String)
    case list([JSON])
    case object([Member])

    package struct Member: Hashable, Sendable {
        package let key: String
        package let value: JSON

        package init(key: String, value: JSON) {
            self.key = key
            self.value = value
        }
    }
}

extension JSON {
    package static func number(_ value: Int) -> JSON { .number(String(value)) }

    package static func object(_ pairs: KeyValuePairs<String, JSON>) -> JSON {
        .object(pairs.map { Member(key: $0.key, value: $0.value) })
    }

    /// The value of the member `key`; null if there is none, or if this isn't an object.
    package subscript(key: String) -> JSON {
        guard case .object(let members) = self else { return .null }
        return members.first { $0.key == key }?.value ?? .null
    }

    package var text: String? {
        if case .text(let text) = self { return text }
        return nil
    }

    package var integer: Int? {
        if case .number(let digits) = self { return Int(digits) }
        return nil
    }

    package var bool: Bool? {
        if case .bool(let value) = self { return value }
        return nil
    }

    /// The items of a list; empty if this isn't a list.
    package var list: [JSON] {
        if case .list(let items) = self { return items }
        return []
    }

    /// Returns this object with `pairs` inserted at the front, replacing members with the same keys.
    package func addingMembers(_ pairs: KeyValuePairs<String, JSON>) -> JSON {
        guard case .object(let members) = self else { return self }
        let added = pairs.map { Member(key: $0.key, value: $0.value) }
        return .object(added + members.filter { member in !added.contains { $0.key == member.key } })
    }
}

// MARK: - Writing

extension JSON: CustomStringConvertible {
    /// The compact JSON text, on one line and without spaces.
    package var description: String {
        var out = ""
        write(to: &out)
        return out
    }

    private func write(to out: inout String) {
        switch self {
        case .null: out += "null"
        case .bool(let value): out += value ? "true" : "false"
        case .number(let digits): out += digits
        case .text(let text): JSON.appendQuoted(text, &out)
        case .list(let items):
            out += "["
            for (index, item) in items.enumerated() {
                if index > 0 { out += "," }
                item.write(to: &out)
            }
            out += "]"
        case .object(let members):
            out += "{"
            for (index, member) in members.enumerated() {
                if index > 0 { out += "," }
                JSON.appendQuoted(member.key, &out)
                out += ":"
                member.value.write(to: &out)
            }
            out += "}"
        }
    }

    private static func appendQuoted(_ text: String, _ out: inout String) {
        out += "\""
        for scalar in text.unicodeScalars {
            switch scalar {
            case "\"": out += "\\\""
            case "\\": out += "\\\\"
            case "\n": out += "\\n"
            case "\t": out += "\\t"
            case "\r": out += "\\r"
            case _ where scalar.value < 0x20 || (0x7F...0x9F).contains(scalar.value):
                let digits = String(scalar.value, radix: 16)
                out += "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
            default: out.unicodeScalars.append(scalar)
            }
        }
        out += "\""
    }
}

// MARK: - Reading

extension JSON {
    /// Parses a single JSON value. Fails if `bytes` are invalid, or nested more than 32 levels deep.
    package init?(parsing bytes: [UInt8]) {
        var reader = JSONReader(bytes: bytes[...])
        guard let value = reader.parseValue(depth: 0), reader.isAtEnd else { return nil }
        self = value
    }
}

private struct JSONReader {
    /// The unread input.
    var bytes: ArraySlice<UInt8>

    var isAtEnd: Bool {
        mutating get {
            skipSpace()
            return bytes.isEmpty
        }
    }

    mutating func parseValue(depth: Int) -> JSON? {
        skipSpace()
        guard depth < 32, let first = bytes.first else { return nil }
        switch first {
        case UInt8(ascii: "{"): return parseObject(depth: depth)
        case UInt8(ascii: "["): return parseArray(depth: depth)
        case UInt8(ascii: "\""): return parseString().map(JSON.text)
        case UInt8(ascii: "t"): return consume("true") ? .bool(true) : nil
        case UInt8(ascii: "f"): return consume("false") ? .bool(false) : nil
        case UInt8(ascii: "n"): return consume("null") ? .null : nil
        default: return parseNumber()
        }
    }

    private mutating func parseObject(depth: Int) -> JSON? {
        bytes.removeFirst()
        var members: [JSON.Member] = []
        skipSpace()
        if consume("}") { return .object([]) }
        repeat {
            skipSpace()
            guard let key = parseString() else { return nil }
            skipSpace()
            guard consume(":"), let value = parseValue(depth: depth + 1) else { return nil }
            members.append(JSON.Member(key: key, value: value))
            skipSpace()
        } while consume(",")
        return consume("}") ? .object(members) : nil
    }

    private mutating func parseArray(depth: Int) -> JSON? {
        bytes.removeFirst()
        var items: [JSON] = []
        skipSpace()
        if consume("]") { return .list([]) }
        repeat {
            guard let value = parseValue(depth: depth + 1) else { return nil }
            items.append(value)
            skipSpace()
        } while consume(",")
        return consume("]") ? .list(items) : nil
    }

    private mutating func parseNumber() -> JSON? {
        let digits = bytes.prefix { "+-.0123456789Ee".utf8.contains($0) }
        let text = String(decoding: digits, as: UTF8.self)
        guard digits.count <= 64, Double(text) != nil, !text.hasPrefix("+") else { return nil }
        bytes.removeFirst(digits.count)
        return .number(text)
    }

    private mutating func parseString() -> String? {
        guard consume("\"") else { return nil }
        var out: [UInt8] = []
        while let byte = bytes.popFirst() {
            switch byte {
            case UInt8(ascii: "\""): return String(validating: out, as: UTF8.self)
            case UInt8(ascii: "\\"):
                guard let scalar = parseEscapeSequence() else { return nil }
                out += String(scalar).utf8
            case 0..<0x20: return nil
            default: out.append(byte)
            }
        }
        return nil
    }

    private mutating func parseEscapeSequence() -> Unicode.Scalar? {
        switch bytes.popFirst() {
        case UInt8(ascii: "n"): return "\n"
        case UInt8(ascii: "t"): return "\t"
        case UInt8(ascii: "r"): return "\r"
        case UInt8(ascii: "b"): return "\u{8}"
        case UInt8(ascii: "f"): return "\u{c}"
        case UInt8(ascii: "u"): return parseUnicodeEscape()
        case let byte? where "\"\\/".utf8.contains(byte): return Unicode.Scalar(byte)
        default: return nil
        }
    }

    private mutating func parseUnicodeEscape() -> Unicode.Scalar? {
        guard let high = readUTF16Unit() else { return nil }
        guard (0xD800..<0xDC00).contains(high) else { return Unicode.Scalar(high) }
        guard consume("\\u"), let low = readUTF16Unit(), (0xDC00..<0xE000).contains(low) else { return nil }
        return Unicode.Scalar(0x1_0000 + (high - 0xD800) << 10 + (low - 0xDC00))
    }

    private mutating func readUTF16Unit() -> UInt32? {
        let digits = bytes.prefix(4)
        guard digits.count == 4, digits.allSatisfy({ Character(Unicode.Scalar($0)).isHexDigit }) else {
            return nil
        }
        bytes.removeFirst(4)
        return UInt32(String(decoding: digits, as: UTF8.self), radix: 16)
    }

    private mutating func skipSpace() {
        while let byte = bytes.first, " \n\r\t".utf8.contains(byte) { bytes.removeFirst() }
    }

    private mutating func consume(_ word: String) -> Bool {
        guard bytes.starts(with: word.utf8) else { return false }
        bytes.removeFirst(word.utf8.count)
        return true
    }
}
