// The token that `mesh invite` prints and `mesh join` accepts. It holds the inviting host's addresses, identifies its domain, and
// contains a shared secret.
//
//   addresses  each a header byte (upper half: 1, 2 for guests, or 3 for a link; plus 8 for the last address; plus its kind) and
//              the address:  0 IPv4 · 1 IPv4, port · 2 IPv6 · 3 IPv6, port · 4 length, host name, port
//   12 bytes   a prefix of the trust bundle's hash
//   16 bytes   the secret
//    4 bytes   CRC-32C of all preceding bytes
//
// The secret grants admission. The hash protects the joining host: even someone else who has read the token can't make it join a
// different domain.

import Identity
import Primitives
import Workloads

package struct JoinToken: Hashable, Sendable {
    package enum Address: Hashable, Sendable {
        case endpoint(Endpoint)
        case name(String, port: UInt16)
    }

    /// The addresses at which the inviting host's node listens, in order of preference. A guest token may also list other hosts'
    /// addresses.
    package let addresses: [Address]
    private let bundle: [UInt8]
    package let secret: InvitationSecret
    package let isForGuests: Bool
    /// Whether the token is from `mesh pool invite`, and so links a pool instead of admitting a host.
    package let isForPools: Bool

    /// Creates a token.
    ///
    /// - Parameter addresses: at least one address. Those beyond `Limits.invitationEndpointsMaximum` are dropped.
    package init(
        addresses: [Address], bundle: TrustBundle, secret: InvitationSecret, isForGuests: Bool = false,
        isForPools: Bool = false
    ) {
        self.isForPools = isForPools
        self.isForGuests = isForGuests
        self.addresses = Array(addresses.prefix(Limits.invitationEndpointsMaximum))
        self.bundle = JoinToken.hashPrefix(of: bundle)
        self.secret = secret
    }

    /// Returns whether the token was created with this trust bundle.
    package func matchesTrustBundle(_ bundle: TrustBundle) -> Bool {
        isEqualInConstantTime(self.bundle, JoinToken.hashPrefix(of: bundle))
    }

    private static func hashPrefix(of bundle: TrustBundle) -> [UInt8] {
        Array(SHA256.hash(bundle.encoded).prefix(bundleBytes))
    }

    private static let bundleBytes = 12

    // MARK: Encoding

    package var encoded: [UInt8] {
        var bytes: [UInt8] = []
        let version: UInt8 =
            isForPools ? JoinToken.poolVersion : isForGuests ? JoinToken.guestVersion : JoinToken.hostVersion
        for (index, address) in addresses.enumerated() {
            let (kind, content) = address.encoded
            bytes.append(version | (index == addresses.count - 1 ? HeaderBits.last : 0) | kind)
            bytes += content
        }
        bytes += bundle + secret.bytes
        bytes.appendBigEndian(CRC32C.checksum(bytes))
        return bytes
    }

    private static let hostVersion: UInt8 = 0x10
    /// The format version of a guest token, with which a container joins without becoming a host. Earlier releases reject this
    /// version. If they accepted such a token, they would join as hosts.
    private static let guestVersion: UInt8 = 0x20
    private static let poolVersion: UInt8 = 0x30

    private enum HeaderBits {
        static let last: UInt8 = 8
        static let kind: UInt8 = 7
    }

    package enum ParseError: Error, Equatable, Sendable {
        /// The token has the wrong length; `expected` is nil if too few bytes are there to tell.
        case length(expected: Int?)
        case checksum
        case laterVersion
        case malformed
    }

    package init(parsing bytes: [UInt8]) throws(ParseError) {
        let (addresses, end) = try JoinToken.parseAddresses(bytes)
        let count = end + JoinToken.bundleBytes + InvitationSecret.byteCount + 4
        guard bytes.count == count else { throw .length(expected: count) }
        let sum = bytes[(count - 4)...].reduce(0) { $0 << 8 | UInt32($1) }
        guard CRC32C.checksum(Array(bytes[..<(count - 4)])) == sum else { throw .checksum }
        let secretStart = end + JoinToken.bundleBytes
        self.addresses = addresses.compactMap { $0 }
        isForGuests = bytes[0] & 0xF0 == JoinToken.guestVersion
        isForPools = bytes[0] & 0xF0 == JoinToken.poolVersion
        bundle = Array(bytes[end..<secretStart])
        secret = InvitationSecret(Array(bytes[secretStart..<(count - 4)]))!
        guard self.addresses.count == addresses.count else { throw .malformed }
    }

    /// Parses the token's addresses, with nil in place of an invalid address. The addresses must be parsed before the checksum is
    /// verified, because they determine the token's length.
    private static func parseAddresses(_ bytes: [UInt8]) throws(ParseError) -> (places: [Address?], end: Int)
    {
        var addresses: [Address?] = []
        var start = 0
        while addresses.count < Limits.invitationEndpointsMaximum {
            guard start < bytes.count else { throw .length(expected: nil) }
            let head = bytes[start]
            guard head & 0xF0 == bytes[0] & 0xF0 else { throw .checksum }
            guard [hostVersion, guestVersion, poolVersion].contains(head & 0xF0) else { throw .laterVersion }
            guard
                let count = try Address.encodedByteCount(
                    kind: head & HeaderBits.kind, remainingBytes: bytes[(start + 1)...])
            else {
                throw .checksum
            }
            guard bytes.count > start + count else { throw .length(expected: nil) }
            addresses.append(Address(head & HeaderBits.kind, Array(bytes[(start + 1)...(start + count)])))
            start += 1 + count
            if head & HeaderBits.last != 0 { return (addresses, start) }
        }
        throw .checksum
    }
}

extension JoinToken.Address {
    /// The default port of a node, which a token omits after an IP address.
    package static let usualPort: UInt16 = 7400

    package var port: UInt16 {
        switch self {
        case .endpoint(let endpoint): endpoint.port
        case .name(_, let port): port
        }
    }

    fileprivate var encoded: (kind: UInt8, [UInt8]) {
        let tail = [UInt8(port >> 8), UInt8(truncatingIfNeeded: port)]
        switch self {
        case .endpoint(let endpoint):
            let family: UInt8 = endpoint.address.isIPv4 ? 0 : 2
            let isUsual = endpoint.port == Self.usualPort
            return (family + (isUsual ? 0 : 1), endpoint.address.bytes + (isUsual ? [] : tail))
        case .name(let name, _): return (4, [UInt8(truncatingIfNeeded: name.utf8.count)] + name.utf8 + tail)
        }
    }

    /// Returns the encoded length of an address of this kind, excluding its header byte, or nil for an unknown kind.
    fileprivate static func encodedByteCount(
        kind: UInt8, remainingBytes rest: ArraySlice<UInt8>
    ) throws(JoinToken.ParseError) -> Int? {
        switch kind {
        case 0...3: return (kind < 2 ? 4 : 16) + (kind % 2 == 0 ? 0 : 2)
        case 4:
            guard let length = rest.first else { throw .length(expected: nil) }
            return 1 + Int(length) + 2
        default: return nil
        }
    }

    fileprivate init?(_ kind: UInt8, _ bytes: [UInt8]) {
        let tail = bytes.suffix(2).reduce(0) { $0 << 8 | UInt16($1) }
        if kind == 4 {
            let name = String(decoding: bytes[1..<(bytes.count - 2)], as: UTF8.self)
            guard NetworkAddressSyntax.isHostName(name), tail != 0 else { return nil }
            self = .name(name, port: tail)
            return
        }
        let port = kind % 2 == 0 ? Self.usualPort : tail
        guard port != 0, let address = IPAddress(Array(bytes.prefix(kind < 2 ? 4 : 16))) else { return nil }
        self = .endpoint(Endpoint(address, port))
    }
}

extension JoinToken.Address {
    /// The address as CBOR: its kind byte, followed by the same encoding as in a token.
    var item: CBOR { .bytes([encoded.kind] + encoded.1) }

    init?(_ item: CBOR) {
        guard let bytes = item.asBytes, let kind = bytes.first,
            (try? Self.encodedByteCount(kind: kind, remainingBytes: bytes[1...])) == bytes.count - 1
        else { return nil }
        self.init(kind, Array(bytes[1...]))
    }
}

extension JoinToken.Address: CustomStringConvertible {
    /// The address in the format of `seeds` in a node's config file.
    package var description: String {
        switch self {
        case .endpoint(let endpoint): "\(endpoint)"
        case .name(let name, let port): "\(name):\(port)"
        }
    }
}

extension Limits {
    package static let invitationEndpointsMaximum = 3
    /// A join token expires after this time at the latest.
    package static let invitationLife = MonotonicTime.Duration.seconds(600)
}
