// The first bytes of a session: the protocol, version and domain, and a tag that proves, before any Diffie-Hellman operation,
// that the sender knows whom it is talking to.
//
//   offset  0  magic "MESH"
//           4  pattern: 0 XK, 1 XX, 2 NNpsk0, 3 none (a callback connection)
//           5  lowest and highest version offered
//           7  version chosen
//           8  domain id, 32 bytes
//          40  topic id, 16 bytes
//          56  message 1 of the handshake: 48 bytes (XK, NNpsk0) or 32 (XX)
//              tag, 16 bytes
//
// A peer that connects in response to a callback request sends nothing more. It puts the request's `CallbackID` in the topic
// field, and the other end starts the handshake.
//
// The first 56 bytes are the handshake's prologue, so changing any of them makes the first encrypted message undecryptable. The
// tag is a keyed BLAKE2b hash of all preceding bytes. Its key is derived from the responder's static key (XK), the domain's
// discovery key (XX, none) or a join or guest token (NNpsk0). An unauthenticated peer that scans or floods ports therefore costs
// one hash and gets no response.

import Identity
import Primitives

package struct HandshakePreamble: Hashable, Sendable {
    package enum Pattern: UInt8, Hashable, Sendable {
        case xk = 0
        case xx = 1
        /// The Noise NNpsk0 handshake, used by a host or container that is joining the domain and has only a join token or guest token.
        case invitation = 2
        /// A callback connection: the sender connects at the receiver's request, and the receiver starts the handshake.
        case called = 3

        /// The size of the first handshake message: an ephemeral key and, except for XX, the authentication tag of an empty
        /// payload. A callback has none.
        var messageByteCount: Int {
            switch self {
            case .xk, .invitation: 48
            case .xx: 32
            case .called: 0
            }
        }
    }

    package static let magic = Array("MESH".utf8)
    /// The size of the preamble in bytes, excluding the first handshake message and the tag.
    package static let byteCount = 56
    package static let tagByteCount = 16
    /// The wire protocol versions that this build supports.
    package static let versions: ClosedRange<UInt8> = 1...1

    package let pattern: Pattern
    package let offered: ClosedRange<UInt8>
    package let chosen: UInt8
    package let domain: TrustDomainID
    package let topic: TopicID

    package init(
        pattern: Pattern, offered: ClosedRange<UInt8>, chosen: UInt8, domain: TrustDomainID, topic: TopicID
    ) {
        self.pattern = pattern
        self.offered = offered
        self.chosen = chosen
        self.domain = domain
        self.topic = topic
    }

    package var encoded: [UInt8] {
        HandshakePreamble.magic + [pattern.rawValue, offered.lowerBound, offered.upperBound, chosen]
            + domain.bytes + topic.bytes
    }
}

/// The first bytes received on a connection: the preamble, the first handshake message and the tag.
package struct InitialHandshakePacket: Hashable, Sendable {
    package let preamble: HandshakePreamble
    package let message: [UInt8]
    private let signed: [UInt8]
    private let tag: [UInt8]

    /// The 16-byte tag as two integers, which need no heap allocation.
    struct PackedAuthTag: Hashable {
        let high: UInt64
        let low: UInt64
    }

    var shortTag: PackedAuthTag {
        tag.withUnsafeBytes {
            PackedAuthTag(
                high: $0.bigEndian(at: 0, as: UInt64.self), low: $0.bigEndian(at: 8, as: UInt64.self))
        }
    }

    /// Returns the total length of a connection's initial handshake packet, given its first bytes in `start`. Returns nil if too
    /// few bytes have arrived to tell.
    package static func totalByteCount(startingWith start: UnsafeRawBufferPointer) throws(SessionError)
        -> Int?
    {
        guard zip(start, HandshakePreamble.magic).allSatisfy(==) else { throw .malformedPreamble }
        guard start.count > 4 else { return nil }
        guard let pattern = HandshakePreamble.Pattern(rawValue: start[4]) else { throw .malformedPreamble }
        return HandshakePreamble.byteCount + pattern.messageByteCount + HandshakePreamble.tagByteCount
    }

    package init(parsing bytes: [UInt8]) throws(SessionError) {
        guard
            let count = try bytes.withBytes({ (raw) throws(SessionError) in
                try InitialHandshakePacket.totalByteCount(startingWith: raw)
            }), count == bytes.count, let pattern = HandshakePreamble.Pattern(rawValue: bytes[4]),
            bytes[5] <= bytes[6], (bytes[5]...bytes[6]).contains(bytes[7]),
            let domain = TrustDomainID(Array(bytes[8..<40])), let topic = TopicID(Array(bytes[40..<56]))
        else { throw .malformedPreamble }
        preamble = HandshakePreamble(
            pattern: pattern, offered: bytes[5]...bytes[6], chosen: bytes[7], domain: domain, topic: topic)
        message = Array(bytes[HandshakePreamble.byteCount..<count - HandshakePreamble.tagByteCount])
        signed = Array(bytes[..<(count - HandshakePreamble.tagByteCount)])
        tag = Array(bytes[(count - HandshakePreamble.tagByteCount)...])
    }

    /// Returns the encoded preamble and first handshake message, followed by their tag.
    ///
    /// - Parameter key: the tag's key, such as the result of `authenticationTagKey`.
    package static func encode(_ preamble: HandshakePreamble, message: [UInt8], key: [UInt8]) -> [UInt8] {
        let signed = preamble.encoded + message
        return signed + BLAKE2b.hash(signed, key: key, count: HandshakePreamble.tagByteCount)
    }

    package func hasValidTag(for key: [UInt8]) -> Bool {
        isEqualInConstantTime(tag, BLAKE2b.hash(signed, key: key, count: HandshakePreamble.tagByteCount))
    }

    package static func authenticationTagKey(staticKey: X25519PublicKey) -> [UInt8] {
        BLAKE2b.hash(Array("mesh/1 preamble of a static key".utf8), key: staticKey.bytes)
    }

    package static func authenticationTagKey(discoveryKey: [UInt8]) -> [UInt8] {
        BLAKE2b.hash(Array("mesh/1 preamble of a domain".utf8), key: discoveryKey)
    }
}

extension Limits {
    /// The wire protocol versions that this build supports.
    package static let wireVersions = HandshakePreamble.versions
}
