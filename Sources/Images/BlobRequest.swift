// What another host asks for of images: `GET /blobs/HASH HTTP/1.1`, from a byte on where a part is there already.

import Workloads

struct BlobRequest: Equatable {
    /// 64 digits.
    let hash: String
    let isHead: Bool
    let start: UInt64

    enum Refusal: String, Error {
        case malformed = "400 Bad Request"
        case unknown = "404 Not Found"
        case unsupported = "405 Method Not Allowed"
    }

    static let bytesMaximum = 4_096

    init(hash: String, start: UInt64 = 0) { (self.hash, isHead, self.start) = (hash, false, start) }

    /// - Parameter head: all lines before the empty one.
    init(parsing head: [UInt8]) throws(Refusal) {
        let lines = String(decoding: head, as: UTF8.self).split(whereSeparator: \.isNewline)
        let words = lines.first?.split(separator: " ", omittingEmptySubsequences: false) ?? []
        guard words.count == 3, words[2].hasPrefix("HTTP/1.") else { throw .malformed }
        guard ["GET", "HEAD"].contains(words[0]) else { throw .unsupported }
        isHead = words[0] == "HEAD"
        guard words[1].hasPrefix("/blobs/"), ImageName.isDigest("sha256:\(words[1].dropFirst(7))") else {
            throw .unknown
        }
        hash = String(words[1].dropFirst(7))
        var start: UInt64 = 0
        for line in lines.dropFirst() where line.lowercased().hasPrefix("range:") {
            let value = line.dropFirst("range:".count).filter { $0 != " " }
            guard value.hasPrefix("bytes="), value.hasSuffix("-"),
                let first = UInt64(value.dropFirst("bytes=".count).dropLast())
            else { throw .malformed }
            start = first
        }
        self.start = start
    }

    var head: [UInt8] {
        Array(
            ("GET /blobs/\(hash) HTTP/1.1\r\nHost: images\r\nConnection: close\r\n"
                + (start > 0 ? "Range: bytes=\(start)-\r\n" : "") + "\r\n").utf8)
    }
}

/// How an answer to it begins.
struct BlobAnswer: Equatable {
    let status: Int
    let count: UInt64

    /// Nil where that is no answer of HTTP, or doesn't say how long it is.
    init?(parsing head: [UInt8]) {
        let lines = String(decoding: head, as: UTF8.self).split(whereSeparator: \.isNewline)
        let words = lines.first?.split(separator: " ") ?? []
        let length = lines.first { $0.lowercased().hasPrefix("content-length:") }
        guard words.count > 1, words[0].hasPrefix("HTTP/1."), let status = Int(words[1]), let length,
            let count = UInt64(length.dropFirst("content-length:".count).filter { $0 != " " })
        else { return nil }
        (self.status, self.count) = (status, count)
    }
}
