// Validates a parsed request, and re-encodes it for the program. The framing headers are generated from the parsed values, so
// that the program and mesh agree on where each request ends.

import NIOCore
import Workloads

struct ForwardedRequest {
    let method: String
    let isChunked: Bool
    let hasBody: Bool
    private(set) var expectsContinue: Bool = false
    private(set) var isWebSocket: Bool = false
    private(set) var keepsAlive: Bool = false
    /// Whether mesh closes the connection after this request, although the client asked for keep-alive.
    private(set) var isCutShort: Bool = false
    /// The lowercased tokens of the `Connection` header.
    private var options: Set<String> = []
    /// The role of each header field, in order.
    private let roles: [HTTPHeaderKind]

    struct AmbiguousRequestError: Error {
        let reason: String
    }

    /// Validates the request in `reader`. Throws if different servers could parse it differently.
    init(_ reader: HTTP1Reader) throws(AmbiguousRequestError) {
        method = reader.method
        roles = reader.fields.map(reader.headerKind)
        isChunked = reader.isChunked
        hasBody = isChunked || reader.contentLength > 0
        guard reader.isHTTP1 else {
            throw AmbiguousRequestError(reason: "its version isn't HTTP/1.0 or HTTP/1.1")
        }
        guard reader.contentLength <= Int64.max else {
            throw AmbiguousRequestError(reason: "its Content-Length is too large")
        }
        guard reader.target.allSatisfy({ $0 > 0x20 && $0 != 0x7F }) else {
            throw AmbiguousRequestError(reason: "its target has a control character")
        }
        var (hosts, framings): (Int, Int) = (0, 0)
        for (field, role) in zip(reader.fields, roles) {
            switch role {
            case .host: hosts += 1
            case .contentLength: framings += 1
            case .transferEncoding:
                framings += 1
                guard isChunked, reader.isHTTP11, reader.tokens(of: field) == ["chunked"] else {
                    throw AmbiguousRequestError(
                        reason: "its Transfer-Encoding isn't chunked alone, or its version is HTTP/1.0")
                }
            case .connection: options.formUnion(reader.tokens(of: field))
            case .upgrade: isWebSocket = isWebSocket || reader.tokens(of: field).contains("websocket")
            case .expect: expectsContinue = true
            case .invalid: throw AmbiguousRequestError(reason: "a header has a space before its colon")
            case .removed, .other: break
            }
        }
        guard hosts <= 1, framings <= 1 else {
            throw AmbiguousRequestError(
                reason: "it has several \(hosts > 1 ? "Host" : "Content-Length or Transfer-Encoding") headers"
            )
        }
        isWebSocket = isWebSocket && options.contains("upgrade") && !hasBody
        let wantsKeepAlive: Bool =
            !options.contains("close") && (reader.isHTTP11 || options.contains("keep-alive"))
        isCutShort = wantsKeepAlive && hasBody && RequestMethod.mayServersIgnoreBody(method)
        keepsAlive = wantsKeepAlive && !isCutShort
    }

    func writeHead(_ reader: HTTP1Reader, caller: String, to output: inout ByteBuffer) {
        output.writeString(method)
        output.writeStaticString(" ")
        output.writeBytes(reader.target)
        output.writeStaticString(reader.isHTTP11 ? " HTTP/1.1\r\n" : " HTTP/1.0\r\n")
        // Write the Host, framing and Mesh-Caller headers first, so that a server that limits the number of headers still sees them.
        for (field, role) in zip(reader.fields, roles) {
            switch role {
            case .host: reader.write(field, to: &output)
            case .contentLength: output.writeString("Content-Length: \(reader.contentLength)\r\n")
            case .transferEncoding: output.writeStaticString("Transfer-Encoding: chunked\r\n")
            default: break
            }
        }
        output.writeStaticString("Mesh-Caller: ")
        output.writeString(caller)
        output.writeStaticString("\r\n")
        writeConnectionHeader(to: &output)
        let hopByHop: Set<String> = options.filter { !["close", "keep-alive", "upgrade", "te"].contains($0) }
        for (field, role) in zip(reader.fields, roles) {
            guard role == .other || role == .expect,
                hopByHop.isEmpty || !hopByHop.contains(reader.lowercasedName(of: field))
            else { continue }
            reader.write(field, to: &output)
        }
        output.writeStaticString("\r\n")
    }

    /// Writes the `Connection` header. The client's keep-alive and upgrade options carry over, because each client connection
    /// maps to exactly one connection to the program.
    private func writeConnectionHeader(to output: inout ByteBuffer) {
        if isWebSocket {
            output.writeStaticString("Connection: Upgrade\r\nUpgrade: websocket\r\n")
        } else if !keepsAlive {
            output.writeStaticString("Connection: close\r\n")
        } else if options.contains("keep-alive") {
            output.writeStaticString("Connection: keep-alive\r\n")
        }
    }

    func writeBody(_ reader: HTTP1Reader, to output: inout ByteBuffer) {
        let count: Int = reader.body.reduce(0) { $0 + $1.count }
        guard count > 0 else { return }
        if isChunked { output.writeString(String(count, radix: 16) + "\r\n") }
        for part in reader.body { output.writeBytes(part) }
        if isChunked { output.writeStaticString("\r\n") }
    }

    func writeFinalChunk(_ reader: HTTP1Reader, to output: inout ByteBuffer) {
        guard isChunked else { return }
        output.writeStaticString("0\r\n")
        for field in reader.fields where reader.headerKind(of: field) == .other {
            reader.write(field, to: &output)
        }
        output.writeStaticString("\r\n")
    }
}

enum HTTPHeaderKind {
    case host, contentLength, transferEncoding, connection, upgrade, expect, removed, invalid, other

    private static let names: [(name: StaticString, role: HTTPHeaderKind)] = [
        ("host", .host), ("content-length", .contentLength), ("transfer-encoding", .transferEncoding),
        ("connection", .connection), ("upgrade", .upgrade), ("expect", .expect), ("mesh-caller", .removed),
        ("keep-alive", .removed), ("proxy-connection", .removed), ("http2-settings", .removed),
    ]

    /// Classifies a header name. Variants such as `Mesh_Caller` and `Content.Length` are removed, because CGI-style servers turn
    /// punctuation into `_` and would mistake them for the real headers.
    init(_ name: UnsafeBufferPointer<UInt8>) {
        self = name.last ?? 0 <= 0x20 ? .invalid : .other
        for known in Self.names where self == .other && known.name.utf8CodeUnitCount == name.count {
            var isExact: Bool = true
            let matches: Bool = name.indices.allSatisfy { index in
                let (byte, expected): (UInt8, UInt8) = (name[index], known.name.utf8Start[index])
                guard expected == UInt8(ascii: "-") else { return byte | 0x20 == expected }
                isExact = isExact && byte == expected
                return !(0x61...0x7A).contains(byte | 0x20) && !(0x30...0x39).contains(byte)
            }
            if matches { self = isExact ? known.role : .removed }
        }
    }
}

extension HTTP1Reader {
    fileprivate func headerKind(of field: Field) -> HTTPHeaderKind {
        fieldBytes.withUnsafeBufferPointer { HTTPHeaderKind(UnsafeBufferPointer(rebasing: $0[field.name])) }
    }

    fileprivate func lowercasedName(of field: Field) -> String { Self.lowercased(fieldBytes[field.name]) }

    /// The lowercased items of a comma-separated value.
    fileprivate func tokens(of field: Field) -> [String] {
        fieldBytes[field.value].split { $0 == UInt8(ascii: ",") || $0 <= 0x20 }.map(Self.lowercased)
    }

    private static func lowercased(_ bytes: ArraySlice<UInt8>) -> String {
        String(decoding: bytes.map { (0x41...0x5A).contains($0) ? $0 | 0x20 : $0 }, as: UTF8.self)
    }

    fileprivate func write(_ field: Field, to output: inout ByteBuffer) {
        fieldBytes.withUnsafeBytes { bytes in
            output.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[field.name]))
            output.writeStaticString(": ")
            output.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[field.value]))
            output.writeStaticString("\r\n")
        }
    }
}
