// Parses the values in a systemd unit: specifiers, quoted and escaped words, variables and durations.

import Primitives

/// Expands specifiers such as `%i` (systemd.unit(5), "Specifiers").
struct SystemdSpecifiers {
    /// The unit's full name, such as `postgresql@15-main.service`.
    let unit: String
    let host: ImportHostEnvironment

    private var stem: Substring { unit.hasSuffix(".service") ? unit.dropLast(".service".count) : unit[...] }
    private var parts: [Substring] {
        stem.split(separator: "@", maxSplits: 1, omittingEmptySubsequences: false)
    }
    private var instance: String { parts.count > 1 ? String(parts[1]) : "" }

    /// Returns `text` with its specifiers expanded.
    ///
    /// - Parameter line: the line number to report for an unknown specifier.
    func expand(_ text: String, _ line: Int) throws(FileLineDiagnostic) -> String {
        var out = ""
        var rest = text[...]
        while let character = rest.popFirst() {
            guard character == "%" else {
                out.append(character)
                continue
            }
            guard let letter = rest.popFirst(), let value = expansion(ofSpecifier: letter) else {
                throw FileLineDiagnostic(
                    line, "unknown specifier in \"\(text.prefix(80))\"",
                    fix: "write its value, or %% for %")
            }
            out += value
        }
        return out
    }

    private func expansion(ofSpecifier letter: Character) -> String? {
        let isRoot = host.userID == 0
        return switch letter {
        case "%": "%"
        case "n": unit
        case "N": String(stem)
        case "p": String(parts[0])
        case "P": SystemdSpecifiers.unescaped(String(parts[0]))
        case "i": instance
        case "I": SystemdSpecifiers.unescaped(instance)
        case "f": "/" + SystemdSpecifiers.unescaped(instance.isEmpty ? String(parts[0]) : instance)
        case "H": host.hostName
        case "l": String(host.hostName.prefix { $0 != "." })
        case "h": host.home
        case "u": host.userName
        case "U": "\(host.userID)"
        case "t": isRoot ? "/run" : "/run/user/\(host.userID)"
        case "S": isRoot ? "/var/lib" : host.home + "/.local/state"
        case "C": isRoot ? "/var/cache" : host.home + "/.cache"
        case "L": isRoot ? "/var/log" : host.home + "/.local/state/log"
        case "E": isRoot ? "/etc" : host.home + "/.config"
        case "T": "/tmp"
        case "V": "/var/tmp"
        case "m": firstLine("/etc/machine-id")
        case "b": firstLine("/proc/sys/kernel/random/boot_id").map { $0.filter { $0 != "-" } }
        case "v": firstLine("/proc/sys/kernel/osrelease")
        default: nil
        }
    }

    private func firstLine(_ path: String) -> String? {
        host.read(path).map { String(decoding: $0.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self) }
    }

    /// Reverses systemd-escape(1), in which `-` encodes `/`, and `\x2d` encodes `-`.
    static func unescaped(_ text: String) -> String {
        var out: [UInt8] = []
        var rest = Array(text.utf8)[...]
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "\\"), rest.first == UInt8(ascii: "x"),
                let code = UInt8(String(decoding: rest.dropFirst().prefix(2), as: UTF8.self), radix: 16)
            {
                out.append(code)
                rest = rest.dropFirst(3)
            } else {
                out.append(byte == UInt8(ascii: "-") ? UInt8(ascii: "/") : byte)
            }
        }
        return String(decoding: out, as: UTF8.self)
    }
}

enum SystemdValueParsing {
    /// The marker that replaces a lone, unescaped semicolon, which separates commands. The marker is a NUL character, which no
    /// valid argument contains.
    static let semicolon = "\0"

    /// Splits `text` into words by systemd's rules, handling quotes and the common C-style escapes.
    static func splitIntoWords(_ text: String) -> [String] {
        var words: [String] = []
        var word: String?
        var isPlain = true
        var quote: Character?
        var rest = text[...]
        func replacingLoneSemicolonWithMarker(_ word: String) -> String {
            isPlain && word == ";" ? semicolon : word
        }
        while let character = rest.popFirst() {
            if character == "\\", let next = rest.popFirst() {
                word = (word ?? "") + decodeEscapeSequence(next, &rest)
                isPlain = false
            } else if character == quote {
                quote = nil
            } else if quote == nil, character == "\"" || character == "'" {
                quote = character
                word = word ?? ""
                isPlain = false
            } else if quote == nil, character.isWhitespace {
                if let ended = word { words.append(replacingLoneSemicolonWithMarker(ended)) }
                word = nil
                isPlain = true
            } else {
                word = (word ?? "") + String(character)
            }
        }
        return words + (word.map { [replacingLoneSemicolonWithMarker($0)] } ?? [])
    }

    private static func decodeEscapeSequence(_ character: Character, _ rest: inout Substring) -> String {
        switch character {
        case "n": return "\n"
        case "t": return "\t"
        case "s": return " "
        case "\\", "\"", "'", ";": return String(character)
        case "x":
            guard let code = UInt8(rest.prefix(2), radix: 16) else { return "\\x" }
            rest = rest.dropFirst(2)
            return String(Unicode.Scalar(code))
        default: return "\\\(character)"
        }
    }

    /// Substitutes `${NAME}` anywhere in a word, and `$NAME` only if it is a whole word, in which case it expands to zero or more
    /// words.
    static func substitutingVariables(_ words: [String], _ variables: [String: String]) -> [String] {
        words.flatMap { word -> [String] in
            if word.hasPrefix("$"), word.dropFirst().allSatisfy({ $0 == "_" || $0.isLetter || $0.isNumber }),
                word.count > 1
            {
                // Treat a semicolon in a variable's value as a literal, because only the unit's own line can separate commands.
                return SystemdValueParsing.splitIntoWords(variables[String(word.dropFirst())] ?? "").map {
                    $0 == semicolon ? ";" : $0
                }
            }
            var out = ""
            var rest = word[...]
            while let character = rest.popFirst() {
                if character == "$", rest.first == "$" {
                    rest.removeFirst()
                    out.append("$")
                } else if character == "$", rest.first == "{", let end = rest.firstIndex(of: "}") {
                    out += variables[String(rest[rest.index(after: rest.startIndex)..<end])] ?? ""
                    rest = rest[rest.index(after: end)...]
                } else {
                    out.append(character)
                }
            }
            return [out]
        }
    }

    /// Parses a duration such as `90`, `1min 30s` or `500ms`, and limits it to one year. Returns nil for `infinity`, for invalid
    /// text, and for units other than milliseconds, seconds, minutes and hours.
    static func parseDuration(_ text: String) -> MonotonicTime.Duration? {
        let units: [String: Double] = [
            "ms": 1, "msec": 1, "s": 1000, "sec": 1000, "second": 1000, "seconds": 1000,
            "m": 60_000, "min": 60_000, "minute": 60_000, "minutes": 60_000, "h": 3_600_000,
            "hr": 3_600_000, "hour": 3_600_000, "hours": 3_600_000, "": 1000,
        ]
        guard let total = DurationParser.milliseconds(text, units: units), total < 0x1p54 else { return nil }
        return .milliseconds(UInt64(min(total, 365 * 86_400_000).rounded()))
    }
}
