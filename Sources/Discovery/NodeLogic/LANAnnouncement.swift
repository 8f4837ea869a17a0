// A host's multicast message on its local network. It carries the host's current endpoints and its certificates, encrypted so
// that reading them takes the domain's discovery key.
//
//   16 bytes of salt ‖ ChaChaPoly(k, 0, [1, announcement, leaf, issuer])      k = B(B(discovery key, purpose), salt)
//
// B is keyed BLAKE2b. To outsiders, the message looks random. Like a neighbour's messages, its contents are verified by their
// signatures.

import Identity
import Primitives
import SidecarProtocol

package struct LANAnnouncement: Hashable, Sendable {
    package var announcement: [UInt8]
    package var leaf: [UInt8]
    package var issuer: [UInt8]

    package init(announcement: [UInt8], chain: CertificateChain) {
        self.announcement = announcement
        leaf = chain.leaf.encoded
        issuer = chain.issuer.encoded
    }

    /// Returns the encrypted datagram.
    ///
    /// - Parameter salt: 16 fresh random bytes.
    package func encryptedDatagram(key: DiscoveryKey, salt: [UInt8]) -> [UInt8] {
        let items: [CBOR] = [.unsigned(1), .bytes(announcement), .bytes(leaf), .bytes(issuer)]
        return LANAnnouncement.encryptDatagram(plaintext: CBOR.array(items).encoded(), key: key, salt: salt)
    }

    static func encryptDatagram(plaintext plain: [UInt8], key: DiscoveryKey, salt: [UInt8]) -> [UInt8] {
        salt + deriveCipher(key, salt).seal(nonce: 0, associatedData: [], plaintext: plain)
    }

    /// Decrypts and decodes a datagram. Returns nil if the datagram is malformed or isn't from this domain.
    package init?(opening datagram: [UInt8], under key: DiscoveryKey) {
        guard datagram.count <= Limits.lanAnnouncementBytesMaximum, datagram.count > LANAnnouncement.saltBytes
        else {
            return nil
        }
        let cipher = LANAnnouncement.deriveCipher(key, Array(datagram.prefix(LANAnnouncement.saltBytes)))
        let sealed = Array(datagram.dropFirst(LANAnnouncement.saltBytes))
        guard let plain = try? cipher.open(nonce: 0, associatedData: [], ciphertext: sealed),
            let (kind, fields) = try? CBORFields.decodeNodeMessage(plain, of: "greeting"), kind == 1,
            let announcement = try? fields.bytes(
                0, "announcement", maximum: Limits.announcementBytesMaximum),
            let leaf = try? fields.bytes(1, "leaf", maximum: Limits.certificateBytesMaximum),
            let issuer = try? fields.bytes(2, "issuer", maximum: Limits.certificateBytesMaximum)
        else { return nil }
        self.announcement = announcement
        self.leaf = leaf
        self.issuer = issuer
    }

    package static let saltBytes = 16

    private static func deriveCipher(_ key: DiscoveryKey, _ salt: [UInt8]) -> ChaChaPoly {
        let purpose = BLAKE2b.hash(Array("mesh/1 greeting on a local network".utf8), key: key.bytes)
        return ChaChaPoly(key: SecretBytes(copying: BLAKE2b.hash(salt, key: purpose)))
    }
}

extension Limits {
    /// The maximum size of a LAN announcement: an announcement and two certificates, plus encoding and encryption overhead.
    package static let lanAnnouncementBytesMaximum = 2_720
}
