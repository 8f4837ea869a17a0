import Primitives

/// A method and a path that a caller may request: `POST /orders`, `GET /items/*`, or `GET /orders/*/items`.
package struct RequestRule: Hashable, Sendable, CustomStringConvertible {
    package let description: String
    /// The method that the rule matches; nil for any method.
    private let method: String?
    private let path: RequestPath
    private let loosePath: [UInt8]
    private let isPrefix: Bool
    /// Whether a segment before the end of the path is `*`.
    private let hasSegmentWildcard: Bool

    /// Whether this rule has a wildcard segment or an extension method. Versions of mesh up to commit fbf1f80b reject that syntax.
    package var needsExtendedHTTPSyntax: Bool {
        hasSegmentWildcard || method.map(RequestMethod.extensions.contains) == true
    }

    package init(parsing text: String) throws(ConfigurationError) {
        func error(_ problem: String, fix: String) -> ConfigurationError {
            ConfigurationError("the request rule \"\(text.prefix(80))\" \(problem)", fix: fix)
        }
        guard text.utf8.count <= Limits.requestRuleBytesMaximum else {
            throw error("has \(text.utf8.count) bytes", fix: "use at most \(Limits.requestRuleBytesMaximum)")
        }
        let words: [Substring] = text.split(whereSeparator: \.isWhitespace)
        guard words.count == 2, words[1].utf8.first == UInt8(ascii: "/") else {
            throw error(
                "is not one method and one path",
                fix: "write \"GET /items/*\", with * for any method and %20 for a space in the path")
        }
        let name: String = words[0].uppercased()
        guard name == "*" || RequestMethod.common.contains(name) || RequestMethod.extensions.contains(name)
        else {
            throw error(
                "has an unsupported method", fix: "use one method such as GET or POST, or * for any method")
        }
        isPrefix = words[1].hasSuffix("/*")
        let target: [UInt8] = words[1].utf8.dropLast(isPrefix ? 1 : 0).map { $0 }
        let segments: [ArraySlice<UInt8>] = target.split(separator: PathPattern.slash)
        hasSegmentWildcard = segments.contains([PathPattern.star])
        guard segments.allSatisfy({ $0 == [PathPattern.star] || !$0.contains(where: "*{}".utf8.contains) })
        else {
            throw error(
                "has an unsupported wildcard",
                fix: "use * for one whole segment, as in /orders/*/items, or end the path with /*")
        }
        guard !target.contains(UInt8(ascii: "?")) else {
            throw error("has a query", fix: "remove it, because rules match only the path")
        }
        guard let path = RequestPath(target: target) else {
            throw error(
                "can never match",
                fix: "remove . and .. segments, #, control characters and invalid % escapes")
        }
        // Reject a wildcard segment if servers would disagree on how to read the rule's path. For example, an escaped star (%2A)
        // would become a second wildcard when the path is normalized.
        guard
            !hasSegmentWildcard
                || !path.hasAmbiguousSegments && PathPattern.haveEqualWildcardCount(path.raw, path.normalized)
        else { throw error("has a wildcard beside %2A, %2F, \\, ; or //", fix: "write the plain path") }
        self.path = path
        loosePath = path.lenientForm
        method = name == "*" ? nil : name
        description = "\(name) \(words[1])"
    }

    package func allows(_ method: String, _ request: RequestPath) -> Bool {
        guard self.method ?? method == method else { return false }
        if hasSegmentWildcard {
            return PathPattern.matchesAllowRule(request.raw, path.raw, isPrefix: isPrefix)
                && PathPattern.matchesAllowRule(request.normalized, path.normalized, isPrefix: isPrefix)
        }
        guard isPrefix else { return request == path }
        return request.raw.starts(with: path.raw) && request.normalized.starts(with: path.normalized)
    }

    /// Returns whether this rule, used as a deny rule, matches the request. `GET` covers `HEAD`, because servers run the same
    /// handler for both.
    ///
    /// - Parameter hasHiddenSegments: whether servers disagree on the number of segments in the request's path.
    package func matchesAsDenyRule(
        method: String, pathInterpretations looseReadings: [[UInt8]],
        hasAmbiguousSegments hasHiddenSegments: Bool = false
    ) -> Bool {
        guard self.method ?? method == method || self.method == "GET" && method == "HEAD" else {
            return false
        }
        if hasSegmentWildcard {
            return looseReadings.contains {
                PathPattern.matchesDenyRule(
                    $0, loosePath, isPrefix: isPrefix, spansSegments: hasHiddenSegments)
            }
        }
        return looseReadings.contains { isPrefix ? $0.starts(with: loosePath) : $0 == loosePath }
    }

    /// Parses the `requests` of an entry of `accepts`. An empty list is refused, because an entry without rules allows everything.
    package static func parseList(_ texts: [String]) throws(ConfigurationError) -> [RequestRule] {
        guard !texts.isEmpty else {
            throw ConfigurationError(
                "requests is empty",
                fix: "list rules such as \"GET /items/*\", or remove the entry to refuse this caller")
        }
        guard texts.count <= Limits.requestRulesMaximum else {
            throw ConfigurationError(
                "requests has \(texts.count) rules", fix: "keep at most \(Limits.requestRulesMaximum)")
        }
        return try texts.map(RequestRule.init(parsing:))
    }

    /// Parses a list of rules in flag syntax: `GET /items/*, POST /orders`. A path may contain commas, so only a comma at the end
    /// of a word separates rules.
    static func parseList(inline text: Substring) throws(ConfigurationError) -> [RequestRule] {
        let words: [Substring] = text.split(whereSeparator: \.isWhitespace)
        var texts: [String] = []
        var start: Int = 0
        for (index, word) in words.enumerated() where word.hasSuffix(",") || index == words.count - 1 {
            texts.append(
                String(words[start...index].joined(separator: " ").dropLast(index < words.count - 1 ? 1 : 0)))
            start = index + 1
        }
        return try parseList(texts)
    }
}

extension Limits {
    /// The maximum number of request rules in one entry of `accepts`.
    package static let requestRulesMaximum: Int = 256
    package static let requestRuleBytesMaximum: Int = 1_024
}
