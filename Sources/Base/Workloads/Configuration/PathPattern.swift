/// Matches a request's path against a rule's path, in which a segment may be `*`. Both must be in the same form, raw or normalized.
enum PathPattern {
    static let slash: UInt8 = UInt8(ascii: "/")
    static let star: UInt8 = UInt8(ascii: "*")

    static func haveEqualWildcardCount(_ one: [UInt8], _ other: [UInt8]) -> Bool {
        one.count { $0 == star } == other.count { $0 == star }
    }

    /// Returns whether the path matches an allow rule. A wildcard matches only text that every server treats as exactly one segment.
    static func matchesAllowRule(_ path: [UInt8], _ pattern: [UInt8], isPrefix: Bool) -> Bool {
        var rest: ArraySlice<UInt8> = path[...]
        for byte in pattern {
            guard byte == star else {
                guard rest.popFirst() == byte else { return false }
                continue
            }
            let segment: ArraySlice<UInt8> = rest.prefix { $0 != slash }
            guard RequestPath.isUnambiguousSegment(segment) else { return false }
            rest = rest.dropFirst(segment.count)
        }
        return isPrefix || rest.isEmpty
    }

    /// Returns whether the path matches a deny rule.
    ///
    /// - Parameter spansSegments: true if servers disagree on the path's segments, so that a wildcard must match any number of them.
    static func matchesDenyRule(_ path: [UInt8], _ pattern: [UInt8], isPrefix: Bool, spansSegments: Bool)
        -> Bool
    {
        let segments: [ArraySlice<UInt8>] = path.split(separator: slash)
        // `ends[n]` is true if the pattern so far can match the path's first n segments.
        var ends: [Bool] = [true] + segments.map { _ in false }
        for wanted in pattern.split(separator: slash) {
            guard let first = ends.firstIndex(of: true) else { return false }
            if wanted == [star], spansSegments {
                ends = ends.indices.map { $0 >= first }
            } else {
                ends = [false] + zip(ends, segments).map { $0 && (wanted == [star] || wanted == $1) }
            }
        }
        return isPrefix ? ends.contains(true) : ends.last == true
    }
}
