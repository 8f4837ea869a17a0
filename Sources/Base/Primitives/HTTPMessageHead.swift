/// The start line and the fields of an HTTP request or response (RFC 9112).
///
/// The parser accepts bare line feeds and repeated spaces, as people type them. That is safe because each connection carries one
/// request, so no two parsers have to agree on where the next one begins.
package struct HTTPMessageHead: Equatable, Sendable {
    /// A message split at its first empty line, into the header lines and the remaining bytes.
    package typealias Parts = (lines: [UInt8], rest: ArraySlice<UInt8>)

    package let startLine: String
    /// The fields by lower-case name. If a name repeats, the last field wins.
    package private(set) var fields: [String: String] = [:]
    /// Whether a header line lacks the field name or the colon.
    package private(set) var hasMalformedField = false
    private let words: [ArraySlice<UInt8>]

    /// Parses a message head.
    ///
    /// - Parameter bytes: the message's bytes before the first empty line.
    package init(parsing bytes: [UInt8]) {
        let lines = bytes.split { $0 == UInt8(ascii: "\r") || $0 == UInt8(ascii: "\n") }
        startLine = HTTPMessageHead.text(lines.first ?? [])
        words = (lines.first ?? []).split { $0 == UInt8(ascii: " ") }
        for line in lines.dropFirst() {
            guard let colon = line.firstIndex(of: UInt8(ascii: ":")), colon > line.startIndex else {
                hasMalformedField = true
                continue
            }
            var value = line[(colon + 1)...].drop(while: HTTPMessageHead.isBlank)
            while value.last.map(HTTPMessageHead.isBlank) == true { value.removeLast() }
            fields[HTTPMessageHead.text(line[..<colon]).lowercased()] = HTTPMessageHead.text(value)
        }
    }

    /// The request's method and target; nil unless this is an HTTP/1 request.
    package var request: (method: String, target: String)? {
        guard words.count == 3, words[2].starts(with: "HTTP/1.".utf8) else { return nil }
        return (HTTPMessageHead.text(words[0]), HTTPMessageHead.text(words[1]))
    }

    /// The response's status code; nil unless this is a response.
    package var status: Int? {
        guard words.count > 1, words[0].starts(with: "HTTP/".utf8) else { return nil }
        return Int(HTTPMessageHead.text(words[1]))
    }

    /// Splits a message at its first empty line. Returns nil if that line hasn't arrived yet.
    ///
    /// - Parameter searched: the number of bytes that an earlier call has already scanned.
    package static func splitAtEmptyLine(_ bytes: [UInt8], alreadyScanned searched: Int = 0) -> Parts? {
        let ends: [[UInt8]] = [[13, 10, 13, 10], [10, 10]]
        for index in bytes.indices.dropFirst(max(0, searched - 3)) where bytes[index] <= 13 {
            guard let end = ends.first(where: { bytes[index...].starts(with: $0) }) else { continue }
            return (Array(bytes[..<index]), bytes[(index + end.count)...])
        }
        return nil
    }

    // MARK: Writing

    /// Encodes a request head. Each element of `fields` has the form `Name: value`.
    package static func encodeRequest(_ method: String, _ target: String, fields: [String]) -> [UInt8] {
        encode(["\(method) \(target) HTTP/1.1"] + fields)
    }

    /// Encodes a response head.
    ///
    /// - Parameters:
    ///   - status: the status code and reason, such as `200 OK`.
    ///   - fields: the header lines, each of the form `Name: value`.
    package static func encodeResponse(_ status: String, fields: [String]) -> [UInt8] {
        encode(["HTTP/1.1 \(status)"] + fields)
    }

    private static func encode(_ lines: [String]) -> [UInt8] {
        Array((lines.joined(separator: "\r\n") + "\r\n\r\n").utf8)
    }

    private static func isBlank(_ byte: UInt8) -> Bool {
        byte == UInt8(ascii: " ") || byte == UInt8(ascii: "\t")
    }

    private static func text(_ bytes: ArraySlice<UInt8>) -> String { String(decoding: bytes, as: UTF8.self) }
}
