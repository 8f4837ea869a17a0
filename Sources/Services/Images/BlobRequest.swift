// Another host's request for an image blob: `GET /blobs/HASH HTTP/1.1`, with an offset if it resumes a download.

import Primitives
import Workloads

struct BlobRequest: Equatable {
    /// The blob's SHA-256, as 64 hexadecimal digits.
    let hash: String
    let isHead: Bool
    let start: UInt64

    enum Refusal: String, Error {
        case malformed = "400 Bad Request"
        case unknown = "404 Not Found"
        case unsupported = "405 Method Not Allowed"
    }

    static let bytesMaximum = 4_096

    init(hash: String, start: UInt64 = 0) {
        self.hash = hash
        isHead = false
        self.start = start
    }

    /// - Parameter head: all lines before the empty one.
    init(parsing head: [UInt8]) throws(Refusal) {
        let message = HTTPMessageHead(parsing: head)
        guard let (method, target) = message.request else { throw .malformed }
        guard ["GET", "HEAD"].contains(method) else { throw .unsupported }
        isHead = method == "HEAD"
        guard target.hasPrefix("/blobs/"), ContainerImageName.isDigest("sha256:\(target.dropFirst(7))") else {
            throw .unknown
        }
        hash = String(target.dropFirst(7))
        var start: UInt64 = 0
        if let value = message.fields["range"]?.filter({ $0 != " " }) {
            guard value.hasPrefix("bytes="), value.hasSuffix("-"),
                let first = UInt64(value.dropFirst("bytes=".count).dropLast())
            else { throw .malformed }
            start = first
        }
        self.start = start
    }

    /// Parses a request in the sandboxed parser, and encodes the request or its rejection as CBOR.
    static func parseAndEncodeAsCBOR(_ head: [UInt8]) -> CBOR {
        do {
            let request = try BlobRequest(parsing: head)
            return .array([.text(request.hash), .bool(request.isHead), .unsigned(request.start)])
        } catch { return .text(error.rawValue) }
    }

    /// Decodes the sandboxed parser's result. The hash is validated again, because it is used as a file name.
    init(item: CBOR) throws(Refusal) {
        guard let fields = try? CBORFields(array: item, count: 3), let hash = fields[0]?.asText,
            ContainerImageName.isDigest("sha256:\(hash)"), let start = fields[2]?.asUnsigned
        else { throw item.asText.flatMap(Refusal.init) ?? .malformed }
        self.hash = hash
        self.start = start
        isHead = fields.isTrue(1)
    }

    var head: [UInt8] {
        let fields = ["Host: images", "Connection: close"] + (start > 0 ? ["Range: bytes=\(start)-"] : [])
        return HTTPMessageHead.encodeRequest("GET", "/blobs/\(hash)", fields: fields)
    }
}

/// The head of the response to a `BlobRequest`.
struct BlobResponseHead: Equatable {
    let status: Int
    let count: UInt64

    /// Fails if `head` isn't an HTTP response, or has no `Content-Length`.
    init?(parsing head: [UInt8]) {
        let message = HTTPMessageHead(parsing: head)
        guard let status = message.status,
            let count = message.fields["content-length"].flatMap({ UInt64($0) })
        else { return nil }
        self.status = status
        self.count = count
    }
}
