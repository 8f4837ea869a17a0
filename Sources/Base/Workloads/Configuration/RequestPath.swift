import Primitives

/// The path of an HTTP request, in the two interpretations that a rule has to match.
///
/// Servers disagree on escapes, backslashes, `;parameters` and repeated slashes, and mesh forwards paths unchanged. So the raw
/// form interprets none of these, and the normalized form interprets all.
package struct RequestPath: Hashable, Sendable {
    /// The path as the client sent it, except for its percent escapes. An escape is decoded only if a URL can't contain its byte
    /// literally. The other escapes are kept, with upper-case hex digits.
    let raw: [UInt8]
    /// The path decoded once, with `\` as `/`, without parameters, and with slashes merged.
    let normalized: [UInt8]

    private static let slash: UInt8 = UInt8(ascii: "/")
    private static let dot: UInt8 = UInt8(ascii: ".")
    private static let percent: UInt8 = UInt8(ascii: "%")

    /// Parses an HTTP request target. Returns nil if the target is malformed, or if some server could resolve it to a path that
    /// is neither `raw` nor `normalized`.
    package init?(target: [UInt8]) {
        guard let path = Self.path(in: target) else { return nil }
        var raw: [UInt8] = []
        var decoded: [UInt8] = []
        raw.reserveCapacity(path.count)
        decoded.reserveCapacity(path.count)
        var bytes: ArraySlice<UInt8>.Iterator = path.makeIterator()
        while let byte = bytes.next() {
            guard byte > 0x20, byte != 0x7F, byte != UInt8(ascii: "#") else { return nil }
            guard byte == Self.percent else {
                raw.append(byte)
                decoded.append(byte)
                continue
            }
            guard let high = bytes.next().flatMap(Hex.value), let low = bytes.next().flatMap(Hex.value),
                high | low != 0
            else { return nil }
            let value: UInt8 = high << 4 | low
            decoded.append(value)
            if Self.requiresEscape(value) { raw.append(value) } else { raw += Self.percentEncode(value) }
        }
        guard let normalized = Self.normalize(decoded) else { return nil }
        self.raw = raw
        self.normalized = normalized
    }

    /// The target's path as printable ASCII. The query and the authority are omitted, because they may contain credentials.
    package static func printablePath(_ target: [UInt8]) -> String {
        guard let path = path(in: target) else { return "*" }
        let shown: ArraySlice<UInt8> = path.prefix(200)
        let text: [UInt8] = shown.flatMap {
            $0 < 0x20 || $0 == 0x7F || requiresEscape($0) ? percentEncode($0) : [$0]
        }
        return String(decoding: text, as: UTF8.self) + (shown.count < path.count ? "..." : "")
    }

    /// The normalized path in the lenient form that deny rules compare, which ignores letter case, whitespace and a final slash.
    var lenientForm: [UInt8] { Self.foldingCaseWhitespaceAndSlashes(normalized) }

    /// The ways in which different servers could interpret this path. Each is in the lenient form that deny rules compare (see
    /// `lenientForm`). Nil if servers disagree on where a `;parameter` ends.
    package var lenientInterpretations: [[UInt8]]? {
        guard !hasSeparatorInParameter else { return nil }
        guard raw != normalized else { return [lenientForm] }
        // A URL parser reads the `a` in `//a/b` as a host name. So if the path starts with several separators, also try it
        // without its first segment.
        let rest: ArraySlice<UInt8> = raw.drop(while: Self.isSeparator)
        guard rest.startIndex > 1 else { return [lenientForm, Self.foldingCaseWhitespaceAndSlashes(raw)] }
        let tails: [ArraySlice<UInt8>] = [
            rest.drop { !Self.isSeparator($0) }, rest.drop { $0 != Self.slash },
        ]
        return [lenientForm, Self.foldingCaseWhitespaceAndSlashes(raw)]
            + tails.compactMap { tail in
                RequestPath(
                    target: [Self.slash] + tail.flatMap { $0 == 0x20 ? Self.percentEncode($0) : [$0] })?
                    .lenientForm
            }
    }

    /// Whether servers disagree on the number of this path's segments.
    package var hasAmbiguousSegments: Bool {
        let segments: [ArraySlice<UInt8>] = raw.dropFirst().split(
            separator: Self.slash, omittingEmptySubsequences: false)
        return !segments.dropLast(raw.last == Self.slash ? 1 : 0).allSatisfy(Self.isUnambiguousSegment)
    }

    /// Whether text between two slashes is one segment for every server: it isn't blank, and has no separator or parameter.
    static func isUnambiguousSegment(_ segment: ArraySlice<UInt8>) -> Bool {
        var (rest, isBlank): (ArraySlice<UInt8>, Bool) = (segment, true)
        while var byte = rest.popFirst() {
            if byte == percent, let high = rest.first.flatMap(Hex.value),
                let low = rest.dropFirst().first.flatMap(Hex.value)
            {
                (byte, rest) = (high << 4 | low, rest.dropFirst(2))
            }
            guard !isSeparator(byte), byte != UInt8(ascii: ";") else { return false }
            isBlank = isBlank && (isWhitespace(byte) || byte == 0xC2)
        }
        return !isBlank
    }

    /// Whether a backslash or an escaped separator follows a semicolon in one segment.
    private var hasSeparatorInParameter: Bool {
        var isInParameter: Bool = false
        for index in raw.indices {
            // Indexing past a `%` is safe, because `raw` contains only complete escapes.
            let byte: UInt8 =
                raw[index] == Self.percent
                ? (Hex.value(of: raw[index + 1]) ?? 0) << 4 | (Hex.value(of: raw[index + 2]) ?? 0)
                : raw[index]
            isInParameter = raw[index] != Self.slash && (isInParameter || byte == UInt8(ascii: ";"))
            if isInParameter, Self.isSeparator(byte) { return true }
        }
        return false
    }

    /// Returns the path in a form that ignores letter case, a final slash, and whitespace, which some servers trim. 0xC2 is
    /// dropped because it starts the UTF-8 form of Latin-1 spaces.
    private static func foldingCaseWhitespaceAndSlashes(_ path: [UInt8]) -> [UInt8] {
        let text: String? = path.contains { $0 >= 0x80 } ? String(validating: path, as: UTF8.self) : nil
        var loose: [UInt8] = []
        loose.reserveCapacity(path.count + 1)
        for byte in (text.map { Array($0.lowercased().utf8) } ?? path) + [slash]
        where !isWhitespace(byte) && byte != 0xC2 && (byte != slash || loose.last != slash) {
            loose.append((0x41...0x5A).contains(byte) ? byte | 0x20 : byte)
        }
        return loose
    }

    private static func isSeparator(_ byte: UInt8) -> Bool { byte == slash || byte == UInt8(ascii: "\\") }

    /// Returns whether a server may treat the byte as whitespace. That includes the Latin-1 bytes 0x85 and 0xA0, as in Python.
    private static func isWhitespace(_ byte: UInt8) -> Bool { byte <= 0x20 || byte == 0x85 || byte == 0xA0 }

    /// Returns a request target's path, without the query, or the scheme and host of an absolute URL. Returns nil for any other target.
    private static func path(in target: [UInt8]) -> ArraySlice<UInt8>? {
        let path: ArraySlice<UInt8> = target.prefix { $0 != UInt8(ascii: "?") }
        if path.first == slash { return path }
        guard let scheme = ["http://", "https://"].first(where: { path.starts(with: $0.utf8) }) else {
            return nil
        }
        let host: ArraySlice<UInt8> = path.dropFirst(scheme.utf8.count).prefix { $0 != slash }
        let isPlain: Bool = host.allSatisfy {
            (0x61...0x7A).contains($0 | 0x20) || "0123456789.-_:[]".utf8.contains($0)
        }
        return isPlain && host.contains { $0 != dot } && host.endIndex < path.endIndex
            ? path[host.endIndex...] : nil
    }

    /// Normalizes separators and removes `;parameters`. Returns nil if the path has a `.` or `..` segment.
    private static func normalize(_ decoded: [UInt8]) -> [UInt8]? {
        var path: [UInt8] = []
        path.reserveCapacity(decoded.count)
        var segmentStart: Int = 0
        var isInParameters: Bool = false
        for byte in decoded {
            if isSeparator(byte) {
                guard !isDotSegment(path[segmentStart...]) else { return nil }
                if path.last != slash { path.append(slash) }
                segmentStart = path.count
                isInParameters = false
            } else if byte == UInt8(ascii: ";") {
                isInParameters = true
            } else if !isInParameters {
                path.append(byte)
            }
        }
        return isDotSegment(path[segmentStart...]) ? nil : path
    }

    /// Returns whether the segment is `.` or `..`, ignoring whitespace, which some servers trim.
    private static func isDotSegment(_ segment: ArraySlice<UInt8>) -> Bool {
        segment.allSatisfy { $0 == dot || isWhitespace($0) }
            && (1...2).contains(segment.count { $0 == dot })
    }

    private static func requiresEscape(_ byte: UInt8) -> Bool {
        byte >= 0x80 || " \"<>[]^`{|}".utf8.contains(byte)
    }

    private static func percentEncode(_ byte: UInt8) -> [UInt8] {
        [percent] + [byte >> 4, byte & 15].map { $0 < 10 ? 0x30 + $0 : 0x37 + $0 }
    }
}
