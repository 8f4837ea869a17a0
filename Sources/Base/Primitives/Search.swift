// Subsequence search. The standard library's equivalent would link its regular expression engine into every program that uses it.

extension Collection where Element: Equatable {
    /// The first occurrence of `part`. Takes O(`part` × `self`) time, so use it for short parts.
    package func range(ofFirst part: some Collection<Element>) -> Range<Index>? {
        var start = startIndex
        while !self[start...].starts(with: part) {
            guard start < endIndex else { return nil }
            formIndex(after: &start)
        }
        return start..<index(start, offsetBy: part.count)
    }

    /// All non-overlapping occurrences of `part`.
    package func ranges(ofEach part: some Collection<Element>) -> [Range<Index>] {
        var found: [Range<Index>] = []
        while !part.isEmpty, let next = self[(found.last?.upperBound ?? startIndex)...].range(ofFirst: part) {
            found.append(next)
        }
        return found
    }

    package func includes(_ part: some Collection<Element>) -> Bool { range(ofFirst: part) != nil }

    /// Returns the collection without `prefix`, or the whole collection if it doesn't begin with `prefix`.
    package func dropping(prefix: some Collection<Element>) -> SubSequence {
        dropFirst(starts(with: prefix) ? prefix.count : 0)
    }
}
