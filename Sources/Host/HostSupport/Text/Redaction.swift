// Removes likely secrets from texts before they leave the machine.
//
// The mesh's own keys are never read into a support bundle, but a workload's command line, its environment or a log line may hold
// secrets. A value is removed if it follows a name such as `password` or `token`, or has the format of a known secret.

import Primitives

package enum Redaction {
    static let mark = "[redacted]"

    /// Returns the text with likely secrets removed, and the number of removals.
    package static func redactText(_ text: String) -> (text: String, count: Int) {
        var lines: [Substring] = []
        var count = 0
        var isInKey = false
        for line in text.lines {
            let words = LowercasedLine(line)
            // Remove all lines of a PEM private key.
            if isInKey {
                if words.isKeyEnd { isInKey = false }
                continue
            }
            if words.isKeyBegin {
                isInKey = !words.isKeyEnd
                lines.append("\(mark) a private key")
                count += 1
                continue
            }
            let (clean, found) = redactLine(line, words)
            lines.append(clean)
            count += found
        }
        return (lines.joined(separator: "\n"), count)
    }

    /// Redacts a workload's config in JSON. In its `command`, only the program and the option names are preserved, because any
    /// other argument could be a secret.
    package static func redactConfiguration(_ text: String) -> (text: String, count: Int) {
        guard case .object(let members)? = JSON(parsing: Array(text.utf8)) else { return (text, 0) }
        var count = 0
        let clean = members.map { member -> JSON.Member in
            guard member.key == "command", let program = member.value.list.first else { return member }
            var words = [program]
            for word in member.value.list.dropFirst() {
                let kept = optionPrefix(of: word.text ?? "")
                if kept == word.text {
                    words.append(word)
                } else {
                    count += 1
                    words.append(.text(kept + mark))
                }
            }
            return JSON.Member(key: member.key, value: .list(words))
        }
        return ("\(JSON.object(clean))\n", count)
    }

    /// Returns the option part of a word: `--name`, `--name=` for `--name=value`, or `-p` for `-pVALUE`. Empty if the word isn't
    /// an option.
    private static func optionPrefix(of word: String) -> String {
        guard word.hasPrefix("-") else { return "" }
        if let equals = word.firstIndex(of: "=") { return String(word[...equals]) }
        return word.hasPrefix("--") ? word : String(word.prefix(2))
    }

    /// Redacts one line. Each regex is tried only if the line contains one of its keywords, because regex matching takes
    /// microseconds per byte and a line can be many kilobytes long.
    private static func redactLine(_ line: Substring, _ words: LowercasedLine) -> (Substring, Int) {
        var text: String?
        var count = 0
        func redactMatches(_ pattern: Regex<(Substring, Substring)>) {
            text = (text ?? String(line)).replacing(pattern) { match in
                // The text before the secret stays, to show what was removed.
                if match.output.0.hasSuffix(mark) { return String(match.output.0) }
                count += 1
                return String(match.output.1) + mark
            }
        }
        if words.containsAny(["://"]), words.containsAny(["@"]) { redactMatches(userInfo) }
        if words.containsAny(["authorization", "bearer", "basic"]) { redactMatches(authorization) }
        if words.containsAny(options) {
            redactMatches(option)
            redactMatches(userPair)
        }
        if words.containsAny(names) {
            redactMatches(quotedPair)
            redactMatches(inQuotes)
            redactMatches(inApostrophes)
            redactMatches(named)
            redactMatches(argument)
        }
        if words.containsAny(shapes) {
            text = (text ?? String(line)).replacing(shape) { _ in
                count += 1
                return mark
            }
        }
        return (text.map { Substring($0) } ?? line, count)
    }

    /// Every match of `quotedPair`, `named` and `argument` contains one of these keywords, when lowercased.
    private static let names = [
        "passw", "passphrase", "pwd", "secret", "token", "apikey", "api-key", "api_key", "access-key",
        "access_key", "private-key", "private_key", "credential", "cookie",
    ]

    /// Every match of `option` and `userPair` is expected to contain one of these keywords, when lowercased.
    private static let options = [
        "pass ", "pass=", "pass\"", "auth ", "auth=", "auth\"", "-key ", "-key=", "-key\"", " -u ",
        " --user ",
    ]

    /// Keywords for the regex `shape`: any text that the regex matches contains one of these keywords once it is lowercased.
    private static let shapes = [
        "akia", "asia", "ghp_", "gho_", "ghu_", "ghs_", "ghr_", "github_pat_", "glpat-", "xox", "eyj", "aiza",
        "sk-", "sk_", "rk-", "rk_", "npm_",
    ]

    /// Matches the credentials in a URL. The patterns are `nonisolated(unsafe)` because `Regex` isn't Sendable, although they
    /// never change.
    private nonisolated(unsafe) static let userInfo =
        /([A-Za-z][A-Za-z0-9+.\-]*:\/\/)[^\/\s"'@:]*:[^\/\s"'@]*(?=@)/
    private nonisolated(unsafe) static let authorization =
        /((?i:\bauthorization["']?\s*[:=]\s*["']?|\bbearer\s+|\bbasic\s+))[A-Za-z0-9+\/=._~\-]{8,}(?:\s+[A-Za-z0-9+\/=._~\-]{8,})?/
    /// Matches `"--password","x"`, as a command's words appear in JSON or YAML.
    private nonisolated(unsafe) static let quotedPair =
        /((?i:["']--?[A-Za-z0-9\-_]*(?:password|passwd|passphrase|secret|token|apikey|api-key|api_key|access-key|private-key|credential)[A-Za-z0-9\-_]*["']\s*,\s*["']))(?:[^"'\\]|\\.)+/
    /// Matches `password=x`, `"apiKey": "x"` and `SECRET_TOKEN: x`.
    private nonisolated(unsafe) static let named =
        /((?i:["']?[A-Za-z0-9_\-.]*(?:password|passwd|passphrase|pwd|secret|token|apikey|api-key|api_key|access_key|access-key|private_key|private-key|credential|cookie)[A-Za-z0-9_\-.]*["']?\s*[:=]\s*["']?))(?!null\b|\[redacted\])[^\s"',;&}\]]+/
    /// Matches the whole double-quoted value in `password="x y"`.
    private nonisolated(unsafe) static let inQuotes =
        /((?i:["']?[A-Za-z0-9_\-.]*(?:password|passwd|passphrase|pwd|secret|token|apikey|api-key|api_key|access_key|access-key|private_key|private-key|credential)[A-Za-z0-9_\-.]*["']?\s*[:=]\s*"))(?!\[redacted\])(?:[^"\\]|\\.)+/
    /// Matches the whole single-quoted value in `--password='x y'`.
    private nonisolated(unsafe) static let inApostrophes =
        /((?i:["']?[A-Za-z0-9_\-.]*(?:password|passwd|passphrase|pwd|secret|token|apikey|api-key|api_key|access_key|access-key|private_key|private-key|credential)[A-Za-z0-9_\-.]*["']?\s*[:=]\s*'))(?!\[redacted\])[^']+/
    /// Matches `--requirepass x`, `--auth=x` and `"--admin-key", "x"`.
    private nonisolated(unsafe) static let option =
        /((?i:(?:^|[\s"'])--?[A-Za-z0-9\-_]*(?:pass|auth|-key)(?:["']\s*,\s*["']|\s+|=)))(?!\[redacted\])[^\s\-"',][^\s"',]*/
    /// Matches the password in `-u admin:x`.
    private nonisolated(unsafe) static let userPair =
        /(\s(?:-u|--user)\s+[^\s:"']+:)(?!\[redacted\])[^\s"']+/
    /// Matches `--password x`.
    private nonisolated(unsafe) static let argument =
        /((?i:(?:^|\s)--?[A-Za-z0-9\-_]*(?:password|passwd|passphrase|secret|token|apikey|api-key|access-key|private-key|credential)[A-Za-z0-9\-_]*\s+))(?!\[redacted\])[^\s\-"',][^\s"',]*/
    /// Matches the token formats of AWS, GitHub, GitLab, Slack, Google, Stripe, OpenAI and npm, and JSON web tokens.
    private nonisolated(unsafe) static let shape =
        /\b(?:AKIA|ASIA)[0-9A-Z]{16}\b|\bgh[pousr]_[A-Za-z0-9]{30,}|\bgithub_pat_[A-Za-z0-9_]{30,}|\bglpat-[A-Za-z0-9_\-]{16,}|\bxox[abprs]-[A-Za-z0-9\-]{10,}|\bAIza[0-9A-Za-z_\-]{35}|\b[rs]k[-_](?:live|test|proj)?[-_]?[A-Za-z0-9_\-]{20,}|\bnpm_[A-Za-z0-9]{30,}|\beyJ[A-Za-z0-9_\-]{8,}\.[A-Za-z0-9_\-]{8,}\.[A-Za-z0-9_\-]{8,}/
}

/// A lowercased line, for searching keywords by their bytes.
private struct LowercasedLine {
    private let bytes: [UInt8]

    init(_ line: Substring) {
        bytes = line.utf8.map { (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains($0) ? $0 + 32 : $0 }
    }

    var isKeyBegin: Bool { containsAny(["-----begin "]) && containsAny(["private key"]) }
    var isKeyEnd: Bool { containsAny(["-----end "]) && containsAny(["private key"]) }

    /// Returns whether any of `words` occurs in the line.
    func containsAny(_ words: [String]) -> Bool {
        words.contains { word in
            let word = Array(word.utf8)
            return bytes.withUnsafeBufferPointer { line in
                word.withUnsafeBufferPointer { containsWord($0, in: line) }
            }
        }
    }

    private func containsWord(_ word: UnsafeBufferPointer<UInt8>, in line: UnsafeBufferPointer<UInt8>) -> Bool
    {
        guard let first = word.first, word.count <= line.count else { return false }
        for start in 0...(line.count - word.count) where line[start] == first {
            if word.indices.allSatisfy({ line[start + $0] == word[$0] }) { return true }
        }
        return false
    }
}
