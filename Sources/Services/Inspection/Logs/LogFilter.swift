// `mesh logs --grep`: an extended regular expression. Literal substrings that any match must contain are searched first, which is
// much faster.

import Glibc
import HostSupport

package final class LogFilter {
    /// Literal substrings of which every matching line contains at least one; empty if none are known.
    let needles: [[UInt8]]
    private var compiled = regex_t()

    package init(_ pattern: String, ignoresCase: Bool) throws(CommandError) {
        needles = ignoresCase ? [] : LogFilter.requiredSubstrings(of: Array(pattern.utf8))
        let code =
            pattern.utf8.count > 1_024
            ? Int32(_REG_ESIZE.rawValue)
            : regcomp(&compiled, pattern, REG_EXTENDED | REG_NOSUB | (ignoresCase ? REG_ICASE : 0))
        guard code != 0 else { return }
        var text = [CChar](repeating: 0, count: 128)
        regerror(code, &compiled, &text, text.count)
        throw CommandError(
            "--grep \(pattern.prefix(80)) is not a valid regular expression:"
                + " \(String(decoding: text.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self))",
            fix: "use grep -E syntax, and escape a literal ( [ * + ? with \\",
            exitCode: 64)
    }

    deinit { regfree(&compiled) }

    package func matches(_ text: ArraySlice<UInt8>) -> Bool {
        // REG_STARTEND takes the text's length from the range, so the text may contain any byte.
        var range = regmatch_t(rm_so: 0, rm_eo: regoff_t(text.count))
        return (text + [0]).withUnsafeBytes {
            regexec(&compiled, $0.baseAddress!.assumingMemoryBound(to: CChar.self), 1, &range, REG_STARTEND)
                == 0
        }
    }

    /// Returns the longest literal substring of each top-level alternative. Returns an empty list if an alternative has none, or
    /// if the pattern is too complex to analyze.
    static func requiredSubstrings(of pattern: [UInt8]) -> [[UInt8]] {
        var (found, best, run): ([[UInt8]], [UInt8], [UInt8]) = ([], [], [])
        var rest = pattern[...]
        var depth = 0
        func finishLiteralRun() {
            best = run.count > best.count ? run : best
            run = []
        }
        while let byte = rest.popFirst() {
            switch Unicode.Scalar(byte) {
            case "|" where depth == 0:
                finishLiteralRun()
                found = found + [best]
                best = []
            case "(", ")":
                depth += byte == UInt8(ascii: "(") ? 1 : -1
                if depth < 0 { return [] }
                finishLiteralRun()
            case "[":
                if rest.first == UInt8(ascii: "^") { rest.removeFirst() }
                let inside = rest.dropFirst().prefix { $0 != UInt8(ascii: "]") }
                if inside.contains(UInt8(ascii: "[")) || rest.first == UInt8(ascii: "[") { return [] }
                rest = rest.dropFirst(inside.count + 2)
                finishLiteralRun()
            case "*", "?", "{", "+":
                // Drop the character before a quantifier, because that character may be optional.
                _ = run.popLast()
                if byte == UInt8(ascii: "{") { rest = rest.drop { $0 != UInt8(ascii: "}") }.dropFirst() }
                finishLiteralRun()
            case "\\":
                if let next = rest.popFirst(), depth == 0, ".[]()*+?{}|^$\\/".utf8.contains(next) {
                    run.append(next)
                } else {
                    finishLiteralRun()
                }
            case ".", "^", "$": finishLiteralRun()
            default: if depth == 0 { run.append(byte) }
            }
        }
        finishLiteralRun()
        return (found + [best]).contains([]) ? [] : found + [best]
    }
}
