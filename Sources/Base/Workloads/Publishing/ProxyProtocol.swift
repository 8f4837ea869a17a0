// The PROXY protocol, by which a proxy names the client of a connection: version 1 is a line of text, version 2 is binary
// (haproxy's proxy-protocol.txt).

import Identity
import Primitives

package enum ProxyProtocol {
    /// A parsed PROXY protocol header.
    package struct Header: Hashable, Sendable {
        /// The original client; nil if the connection is the proxy's own, or isn't TCP.
        package var client: Endpoint?
        package var byteCount: Int

        package init(client: Endpoint?, byteCount: Int) {
            self.client = client
            self.byteCount = byteCount
        }
    }

    package enum ParseResult: Hashable, Sendable {
        case header(Header)
        /// The bytes so far may be the start of a header.
        case incomplete
        case none
    }

    /// The size limit for a header of either version. It allows for the many optional fields of version 2.
    package static let headerBytesMaximum = 2_048

    private static let signature: [UInt8] = [
        0x0D, 0x0A, 0x0D, 0x0A, 0x00, 0x0D, 0x0A, 0x51, 0x55, 0x49, 0x54, 0x0A,
    ]

    // MARK: Writing

    /// Returns the header that passes the client's address to the workload.
    package static func encodeHeader(
        _ version: PortPublication.ProxyHeader, from client: Endpoint, to server: Endpoint
    ) -> [UInt8] {
        switch version {
        case .none: []
        case .v1: encodeV1Header(client, server)
        case .v2: encodeV2Header(client, server)
        }
    }

    private static func encodeV1Header(_ client: Endpoint, _ server: Endpoint) -> [UInt8] {
        guard client.address.isIPv4 == server.address.isIPv4 else { return Array("PROXY UNKNOWN\r\n".utf8) }
        let family = client.address.isIPv4 ? "TCP4" : "TCP6"
        return Array(
            "PROXY \(family) \(client.address) \(server.address) \(client.port) \(server.port)\r\n".utf8)
    }

    private static func encodeV2Header(_ client: Endpoint, _ server: Endpoint) -> [UInt8] {
        // After the signature, 0x21 means version 2 with the command PROXY, and the next byte is the address family and protocol.
        guard client.address.isIPv4 == server.address.isIPv4 else { return signature + [0x21, 0x00, 0, 0] }
        let addresses = client.address.bytes + server.address.bytes
        let ports = [client.port, server.port].flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] }
        let count = UInt16(addresses.count + ports.count)
        return signature
            + [0x21, client.address.isIPv4 ? 0x11 : 0x21, UInt8(count >> 8), UInt8(count & 0xFF)] + addresses
            + ports
    }

    // MARK: Reading

    /// Parses the first bytes of a connection.
    package static func parseHeader(_ bytes: [UInt8]) -> ParseResult {
        if bytes.starts(with: signature.prefix(bytes.count)) { return parseV2Header(bytes) }
        let name = Array("PROXY ".utf8)
        guard bytes.prefix(name.count).elementsEqual(name.prefix(bytes.count)) else { return .none }
        return parseV1Header(bytes)
    }

    private static func parseV1Header(_ bytes: [UInt8]) -> ParseResult {
        // A version 1 header has at most 107 bytes.
        guard let end = bytes.prefix(107).firstIndex(of: 0x0A) else {
            return bytes.count < 107 ? .incomplete : .none
        }
        guard end > 0, bytes[end - 1] == 0x0D else { return .none }
        let words = String(decoding: bytes[..<(end - 1)], as: UTF8.self)
            .split(separator: " ", omittingEmptySubsequences: false).map(String.init)
        if words.count >= 2, words[1] == "UNKNOWN" { return .header(Header(client: nil, byteCount: end + 1)) }
        guard words.count == 6, let source = IPAddress(literal: words[2]),
            IPAddress(literal: words[3]) != nil,
            let port = UInt16(words[4]), UInt16(words[5]) != nil, words[1] == "TCP4" || words[1] == "TCP6"
        else { return .none }
        return .header(Header(client: Endpoint(source, port), byteCount: end + 1))
    }

    private static func parseV2Header(_ bytes: [UInt8]) -> ParseResult {
        guard bytes.count >= 16 else { return .incomplete }
        let length = Int(bytes[14]) << 8 | Int(bytes[15])
        let count = 16 + length
        guard bytes[12] >> 4 == 2, count <= headerBytesMaximum else { return .none }
        guard bytes.count >= count else { return .incomplete }
        let size = bytes[13] == 0x11 ? 4 : bytes[13] == 0x21 ? 16 : 0
        // There is no client for the command LOCAL, which proxies use for health checks, or for protocols other than TCP.
        guard bytes[12] & 0x0F == 1, size > 0 else { return .header(Header(client: nil, byteCount: count)) }
        guard length >= 2 * size + 4, let raw = IPAddress(Array(bytes[16..<(16 + size)])) else {
            return .none
        }
        let port = UInt16(bytes[16 + 2 * size]) << 8 | UInt16(bytes[17 + 2 * size])
        // Convert an IPv4-mapped IPv6 address to IPv4.
        let isMapped = raw.isV6 && raw.high == 0 && raw.low >> 32 == 0xFFFF
        let address = isMapped ? IPAddress(v4: UInt32(truncatingIfNeeded: raw.low)) : raw
        return .header(Header(client: Endpoint(address, port), byteCount: count))
    }
}
