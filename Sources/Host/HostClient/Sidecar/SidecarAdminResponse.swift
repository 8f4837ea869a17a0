// The HTTP/1.1 subset (RFC 9112) of a sidecar's admin socket: one request and one response, after which the connection closes.

import HostSupport
import Primitives

package struct AdminHTTPRequest: Sendable {
    var method = "GET"
    var path: String
    var body: [UInt8] = []

    package static func get(_ path: String) -> AdminHTTPRequest { AdminHTTPRequest(path: path) }

    package static func post(_ path: String, _ body: [UInt8] = []) -> AdminHTTPRequest {
        AdminHTTPRequest(method: "POST", path: path, body: body)
    }

    var encoded: [UInt8] {
        let fields = ["Host: mesh", "Connection: close", "Content-Length: \(body.count)"]
        return HTTPMessageHead.encodeRequest(method, path, fields: fields) + body
    }
}

package struct SidecarAdminResponse: Hashable, Sendable {
    package let status: Int
    let body: [UInt8]

    package var isOK: Bool { (200..<300).contains(status) }
    package var text: String { String(decoding: body, as: UTF8.self) }
    package var json: JSON? { JSON(parsing: body) }

    enum ParseResult: Hashable {
        case complete(SidecarAdminResponse)
        case incomplete
        case malformed
    }

    /// The maximum size of a response: enough for the flows of 10,000 connections, with a wide margin.
    static let bytesMaximum = 32 << 20

    /// Parses a possibly incomplete response.
    ///
    /// - Parameters:
    ///   - bytes: the bytes received so far.
    ///   - isEnd: whether the other side has closed the connection.
    static func parse(_ bytes: [UInt8], isEndOfStream isEnd: Bool) -> ParseResult {
        guard let (lines, rest) = HTTPMessageHead.splitAtEmptyLine(bytes) else {
            return isEnd || bytes.count > 65_536 ? .malformed : .incomplete
        }
        let head = HTTPMessageHead(parsing: lines)
        guard let status = head.status, (100..<600).contains(status), !head.hasMalformedField else {
            return .malformed
        }
        let length = head.fields["content-length"].map { Int($0) ?? -1 }
        guard (0...bytesMaximum).contains(length ?? 0) else { return .malformed }
        let isChunked = head.fields["transfer-encoding"]?.lowercased() == "chunked"
        return parseBody(rest, status: status, length: length, isChunked: isChunked, isEnd: isEnd)
    }

    private static func parseBody(
        _ rest: ArraySlice<UInt8>, status: Int, length: Int?, isChunked: Bool, isEnd: Bool
    ) -> ParseResult {
        if isChunked {
            guard let (body, isComplete) = decodeChunks(rest) else { return .malformed }
            if isComplete { return .complete(SidecarAdminResponse(status: status, body: body)) }
            return isEnd ? .malformed : .incomplete
        }
        if let length {
            guard rest.count >= length else { return isEnd ? .malformed : .incomplete }
            return .complete(SidecarAdminResponse(status: status, body: Array(rest.prefix(length))))
        }
        return isEnd ? .complete(SidecarAdminResponse(status: status, body: Array(rest))) : .incomplete
    }

    /// Decodes a chunked body as far as it was received, and reports whether the last chunk has arrived. Returns nil if the
    /// encoding is invalid.
    private static func decodeChunks(_ bytes: ArraySlice<UInt8>) -> (body: [UInt8], isComplete: Bool)? {
        var rest = bytes
        var body: [UInt8] = []
        while let lineEnd = rest.firstIndex(of: UInt8(ascii: "\n")) {
            let digits = rest[..<lineEnd].prefix { Character(Unicode.Scalar($0)).isHexDigit }
            guard let size = Int(String(decoding: digits, as: UTF8.self), radix: 16),
                (0...bytesMaximum).contains(size)
            else { return nil }
            if size == 0 { return (body, true) }
            rest = rest[(lineEnd + 1)...]
            guard rest.count >= size + 2 else { return (body, false) }
            body += rest.prefix(size)
            rest = rest.dropFirst(size + 2)
        }
        return rest.count > 32 ? nil : (body, false)
    }
}
