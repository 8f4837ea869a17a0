import Identity
import Primitives
import SeededInput
import Testing
import Workloads

@Suite("PROXY protocol")
struct ProxyProtocolTests {
    private static let client = Endpoint(IPAddress(v4: 0xC000_0207), 5000)
    private static let server = Endpoint(IPAddress(v4: 0xC000_0201), 443)
    private static let far = Endpoint(IPAddress(high: 0x2001_0DB8 << 32, low: 7), 5000)

    @Test("what is written is read, whole and in part", arguments: [PortPublication.ProxyHeader.v1, .v2])
    func roundTrip(version: PortPublication.ProxyHeader) {
        for (client, server) in [(Self.client, Self.server), (Self.far, Self.far)] {
            let header = ProxyProtocol.encodeHeader(version, from: client, to: server)
            let expected = ProxyProtocol.ParseResult.header(.init(client: client, byteCount: header.count))
            #expect(ProxyProtocol.parseHeader(header + Array("GET /".utf8)) == expected)
            for count in 1..<header.count {
                #expect(
                    ProxyProtocol.parseHeader(Array(header.prefix(count))) == .incomplete, "\(count) bytes")
            }
        }
    }

    @Test("golden headers of the specification")
    func golden() {
        let text = ProxyProtocol.encodeHeader(.v1, from: Self.client, to: Self.server)
        #expect(String(decoding: text, as: UTF8.self) == "PROXY TCP4 192.0.2.7 192.0.2.1 5000 443\r\n")
        let binary = ProxyProtocol.encodeHeader(.v2, from: Self.client, to: Self.server)
        #expect(binary.suffix(16) == [0x21, 0x11, 0, 12, 192, 0, 2, 7, 192, 0, 2, 1, 0x13, 0x88, 0x01, 0xBB])
        #expect(
            ProxyProtocol.parseHeader(Array("PROXY UNKNOWN\r\n".utf8))
                == .header(.init(client: nil, byteCount: 15)))
        // LOCAL, by which a proxy checks health.
        let local = binary.prefix(12) + [0x20, 0, 0, 0]
        #expect(ProxyProtocol.parseHeader(Array(local)) == .header(.init(client: nil, byteCount: 16)))
    }

    @Test("malformed input isn't read as a PROXY header")
    func others() {
        let texts = [
            "GET / HTTP/1.1\r\n", "PROXY TCP4 1.2.3.4\r\n", "PROXY TCP4 a b 1 2\r\n",
            "PROXY TCP4 1.2.3.4 1.2.3.4 1 99999\r\n",
            "PROXY " + String(repeating: "x", count: 200), "proxy TCP4 1.2.3.4 1.2.3.4 1 2\r\n",
        ]
        for text in texts { #expect(ProxyProtocol.parseHeader(Array(text.utf8)) == .none, "\(text)") }
        var long = ProxyProtocol.encodeHeader(.v2, from: Self.client, to: Self.server)
        long[14] = 0xFF
        #expect(ProxyProtocol.parseHeader(long) == .none)
    }

    @Test("random bytes, and headers with changes, are judged without harm", arguments: 0..<20)
    func random(seed: UInt64) {
        var numbers = SeededNumbers(state: seed)
        for _ in 0..<500 {
            let version: PortPublication.ProxyHeader = numbers.next() % 2 == 0 ? .v1 : .v2
            var bytes = ProxyProtocol.encodeHeader(version, from: Self.client, to: Self.far)
            for _ in 0..<Int(numbers.next() % 4) {
                bytes[Int(numbers.next() % UInt64(bytes.count))] = UInt8(truncatingIfNeeded: numbers.next())
            }
            if case .header(let header) = ProxyProtocol.parseHeader(bytes) {
                #expect(header.byteCount <= bytes.count)
            }
        }
    }
}
