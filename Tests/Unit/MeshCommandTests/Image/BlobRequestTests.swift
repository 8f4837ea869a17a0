import SeededInput
import Testing

@testable import Images

@Suite("Requests for pieces of images")
struct BlobRequestTests {
    private static let hash = String(repeating: "0a", count: 32)

    @Test("a blob request is parsed, with or without a start offset")
    func round() throws {
        for start: UInt64 in [0, 4096] {
            let request = BlobRequest(hash: BlobRequestTests.hash, start: start)
            #expect(try BlobRequest(parsing: Array(request.head.dropLast(4))) == request)
        }
        let head = try BlobRequest(parsing: Array("HEAD /blobs/\(BlobRequestTests.hash) HTTP/1.0".utf8))
        #expect(head.isHead)
    }

    @Test(
        "a malformed, unknown or unsupported blob request is refused",
        arguments: [
            ("", BlobRequest.Refusal.malformed), ("GET /blobs/x", .malformed),
            ("GET /blobs/../names HTTP/1.1", .unknown), ("GET /blobs/\(hash)/ HTTP/1.1", .unknown),
            ("GET /blobs/\(hash.uppercased()) HTTP/1.1", .unknown),
            ("PUT /blobs/\(hash) HTTP/1.1", .unsupported),
            ("GET /blobs/\(hash) HTTP/1.1\r\nRange: bytes=-5", .malformed),
            ("GET /blobs/\(hash) HTTP/1.1\r\nRange: bytes=99999999999999999999-", .malformed),
        ])
    func refusals(text: String, refusal: BlobRequest.Refusal) {
        #expect(throws: refusal) { try BlobRequest(parsing: Array(text.utf8)) }
    }

    @Test("a blob response is parsed for its status and length, and a malformed one is rejected")
    func answers() {
        let answer = BlobResponseHead(
            parsing: Array("HTTP/1.1 206 Partial Content\r\ncontent-length: 12".utf8))
        #expect(answer?.status == 206 && answer?.count == 12)
        for text in ["", "HTTP/1.1 200 OK", "SSH-2.0", "HTTP/1.1 200 OK\r\nContent-Length: -1"] {
            #expect(BlobResponseHead(parsing: Array(text.utf8)) == nil, "\(text)")
        }
    }
}

@Suite struct BlobMutationTests {
    private static let property: Mutations.Property = (
        "blob-request",
        { bytes in
            if let request = try? BlobRequest(parsing: bytes) { precondition(request.hash.utf8.count == 64) }
            _ = BlobResponseHead(parsing: bytes)
        }
    )

    @Test("no damage to a request ends those who read it")
    func mutations() throws {
        let request = BlobRequest(hash: String(repeating: "0a", count: 32), start: 7)
        let answer = Array("HTTP/1.1 200 OK\r\nContent-Length: 12".utf8)
        try Mutations.check("blob-request", of: [Self.property], from: [request.head, answer])
    }
}
