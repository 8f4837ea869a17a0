// The patterns of a `.dockerignore` file, used to reduce the build context that is sent to another host. Performs no I/O.

import Glibc

struct DockerIgnoreRules {
    private let rules: [(parts: [String], isException: Bool)]

    init(_ text: String) {
        rules = text.split(whereSeparator: \.isNewline).compactMap { line in
            var pattern: Substring = line.drop { $0 == " " || $0 == "\u{FEFF}" }
            while pattern.last?.isWhitespace == true { pattern.removeLast() }
            guard !pattern.hasPrefix("#") else { return nil }
            let isException: Bool = pattern.hasPrefix("!")
            let parts: [String] = pattern.dropFirst(isException ? 1 : 0).split(separator: "/").filter {
                $0 != "."
            }
            .map(String.init)
            return parts.isEmpty ? nil : (parts, isException)
        }
    }

    /// Whether any pattern is negated with `!`, so that a file inside an ignored directory may still be included.
    var hasExceptions: Bool { rules.contains(where: \.isException) }

    /// Returns whether `path` is ignored. The last rule that matches the path or one of its parent directories decides.
    func isIgnored(_ path: String) -> Bool {
        let names: [String] = path.split(separator: "/").map(String.init)
        return rules.last { DockerIgnoreRules.patternMatches($0.parts, pathComponents: names) }?.isException
            == false
    }

    private static func patternMatches(_ parts: [String], pathComponents names: [String]) -> Bool {
        // Each element is a number of leading path components that the pattern's parts so far can match.
        var ends: Set<Int> = [0]
        for (index, part) in parts.enumerated() {
            guard let first = ends.min() else { return false }
            if part == "**" {
                ends = Set((first...names.count).dropFirst(index == parts.count - 1 ? 1 : 0))
            } else {
                ends = Set(
                    ends.filter { $0 < names.count && fnmatch(part, names[$0], 0) == 0 }.map { $0 + 1 })
            }
        }
        return !ends.isEmpty
    }
}
