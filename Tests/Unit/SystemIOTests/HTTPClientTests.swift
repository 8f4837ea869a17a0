import Glibc
import Primitives
import SystemIO
import Testing

@Suite struct HTTPClientTests {
    private let request = HTTPMessageHead.encodeRequest("GET", "/", fields: [])
    private let response = HTTPMessageHead.encodeResponse("200 OK", fields: [])

    @Test("a server that hangs hides no other")
    func hanging() throws {
        let pairs = [try ConnectedPair(), try ConnectedPair()]
        pairs[1].feed(response)
        let calls = HTTPClient.performConcurrently(
            pairs.map { HTTPClient.PendingHTTPRequest(request, on: $0.near) }, milliseconds: 1_000
        ) {
            $0 == response
        }
        #expect(calls.map(\.received) == [[], response] && calls.map(\.hasEnded) == [false, false])
        for pair in pairs { #expect(Socket.receive(from: pair.far) == request) }
    }

    @Test("a call returns once it has enough, though the server neither reads the long request nor closes")
    func enough() throws {
        let pair = try ConnectedPair()
        pair.feed(response)
        let long = request + [UInt8](repeating: 0, count: 16 << 20)
        let received = HTTPClient.sendRequest(long, on: pair.near, milliseconds: nil) { $0 == response }
            .received
        #expect(received == response)
    }

    @Test("the response of a server that closes before the request is still read")
    func earlyRefusal() throws {
        let pair = try ConnectedPair()
        pair.feed(response)
        pair.hangUp()
        let call = HTTPClient.sendRequest(request, on: pair.near, milliseconds: nil) { _ in false }
        #expect(call.received == response && call.hasEnded && call.sendFailure == EPIPE)
    }

    @Test("a head exactly at the size limit is read, and a longer one isn't", arguments: [4_096, 4_095])
    func headLimit(limit: Int) throws {
        let pair = try ConnectedPair()
        pair.feed([UInt8](repeating: 65, count: 4_094) + "\r\n\r\nb".utf8)
        #expect(HTTPMessageHead.read(from: pair.near, atMost: limit)?.rest == (limit == 4_096 ? [98] : nil))
    }

    @Test("an incomplete head gives no result, both on timeout and at end of stream")
    func halfHead() throws {
        let pair = try ConnectedPair()
        Socket.setReceiveTimeout(milliseconds: 10, on: pair.near)
        pair.feed(request.dropLast())
        #expect(HTTPMessageHead.read(from: pair.near, atMost: 100) == nil)
        pair.hangUp()
        #expect(HTTPMessageHead.read(from: pair.near, atMost: 100) == nil)
    }
}
