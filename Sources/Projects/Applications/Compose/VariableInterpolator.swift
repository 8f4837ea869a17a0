// Substitutes variables such as `${NAME:-default}` in compose files.

import Primitives
import Workloads

struct VariableInterpolator {
    /// Returns a variable's value, or nil if it isn't set.
    let value: (String) -> String?
    /// Called for each referenced variable that isn't set and has no default.
    let missed: (String) -> Void
    /// Whether a malformed `${…}` is left as it is instead of causing an error. A `$` without a brace that starts no variable is
    /// left in either case.
    var isLenient = false

    func expand(_ text: String) throws(ConfigurationError) -> String {
        guard text.utf8.contains(UInt8(ascii: "$")) else { return text }
        let bytes = try expand(Array(text.utf8)[...], depth: 0)
        return String(decoding: bytes, as: UTF8.self)
    }

    private func expand(_ bytes: ArraySlice<UInt8>, depth: Int) throws(ConfigurationError) -> [UInt8] {
        guard depth <= Limits.composeNestingMaximum else {
            throw ConfigurationError(
                "variables are nested too deeply", fix: "use a literal value")
        }
        var out: [UInt8] = []
        var rest = bytes
        let lastBrace = bytes.lastIndex(of: UInt8(ascii: "}"))
        while let dollar = rest.firstIndex(of: UInt8(ascii: "$")) {
            out += rest[..<dollar]
            rest = rest[(dollar + 1)...]
            switch rest.first {
            case UInt8(ascii: "$"):
                out.append(UInt8(ascii: "$"))
                rest = rest.dropFirst()
            case UInt8(ascii: "{"):
                // Check `beginsVariable` and `lastBrace` first, so that the rest of a malformed string isn't searched again and
                // again for a closing brace.
                if VariableInterpolator.beginsVariable(rest), let lastBrace, lastBrace > rest.startIndex,
                    let end = VariableInterpolator.closingBraceIndex(of: rest),
                    let value = try expandBracedVariable(rest[(rest.startIndex + 1)..<end], depth: depth)
                {
                    out += value
                    rest = rest[(end + 1)...]
                } else {
                    try appendLiteralDollar(&out, bytes)
                }
            default:
                let name = VariableInterpolator.leadingName(rest)
                out += (name.isEmpty ? "$" : variableValueOrEmpty(name)).utf8
                rest = rest.dropFirst(name.count)
            }
            guard out.count <= Limits.composeTextBytesMaximum else {
                throw ConfigurationError(
                    "a string is longer than \(Limits.composeTextBytesMaximum) bytes after "
                        + "variable substitution",
                    fix: "shorten the values")
            }
        }
        return out + rest
    }

    private func appendLiteralDollar(_ out: inout [UInt8], _ bytes: ArraySlice<UInt8>)
        throws(ConfigurationError)
    {
        guard isLenient else {
            throw ConfigurationError(
                "\"\(String(decoding: bytes.prefix(80), as: UTF8.self))\" contains an invalid ${ expression",
                fix: "write $$ for a literal $, and ${NAME} or ${NAME:-default} for a variable")
        }
        out.append(UInt8(ascii: "$"))
    }

    /// Returns whether the opening brace at the start of `bytes` is followed by a name, and then by `}` or an operator.
    private static func beginsVariable(_ bytes: ArraySlice<UInt8>) -> Bool {
        let name = leadingName(bytes.dropFirst())
        let rest = bytes.dropFirst(1 + name.count)
        return !name.isEmpty
            && ["}", "-", "+", "?", ":-", ":+", ":?"].contains { rest.starts(with: $0.utf8) }
    }

    /// Returns the index of the matching closing brace, as docker compose finds it: all braces are counted, except one directly
    /// after an opening brace. If they are unbalanced, returns the line's last closing brace.
    private static func closingBraceIndex(of bytes: ArraySlice<UInt8>) -> Int? {
        var depth = 0
        var last: Int?
        var isPassedOver = false
        for index in bytes.indices {
            let byte = bytes[index]
            if byte == UInt8(ascii: "\n"), let last { return last }
            if byte == UInt8(ascii: "}") { last = index }
            if isPassedOver {
                isPassedOver = false
            } else if byte == UInt8(ascii: "{") {
                depth += 1
                isPassedOver = true
            } else if byte == UInt8(ascii: "}") {
                depth -= 1
                if depth == 0 { return index }
            }
        }
        return last
    }

    /// Expands the text between the braces: `NAME`, optionally followed by `:-`, `-`, `:?`, `?`, `:+` or `+` and an operand.
    /// Returns nil for anything else.
    private func expandBracedVariable(_ bytes: ArraySlice<UInt8>, depth: Int) throws(ConfigurationError)
        -> [UInt8]?
    {
        let name = VariableInterpolator.leadingName(bytes)
        var rest = bytes.dropFirst(name.count)
        guard !name.isEmpty else { return nil }
        guard !rest.isEmpty else { return Array(variableValueOrEmpty(name).utf8) }
        let countsEmpty = rest.first == UInt8(ascii: ":")
        if countsEmpty { rest = rest.dropFirst() }
        let text = String(decoding: name, as: UTF8.self)
        let own = value(text).flatMap { countsEmpty && $0.isEmpty ? nil : $0 }
        switch rest.first {
        case UInt8(ascii: "-"):
            if let own { return Array(own.utf8) }
            return try expand(rest.dropFirst(), depth: depth + 1)
        case UInt8(ascii: "+"): return own == nil ? [] : try expand(rest.dropFirst(), depth: depth + 1)
        case UInt8(ascii: "?"):
            if let own { return Array(own.utf8) }
            let why = String(decoding: try expand(rest.dropFirst(), depth: depth + 1), as: UTF8.self)
            throw ConfigurationError(
                "the variable \(text) must be set" + (why.isEmpty ? "" : ": \(why.prefix(200))"),
                fix: "set \(text)=… in .env next to the file")
        default: return nil
        }
    }

    private func variableValueOrEmpty(_ name: ArraySlice<UInt8>) -> String {
        let name = String(decoding: name, as: UTF8.self)
        if let value = value(name) { return value }
        missed(name)
        return ""
    }

    private static func leadingName(_ bytes: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        let isDigit = { (byte: UInt8) in (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }
        guard let first = bytes.first, !isDigit(first) else { return [] }
        return bytes.prefix {
            isDigit($0) || (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0 | 32)
                || $0 == UInt8(ascii: "_")
        }
    }
}
