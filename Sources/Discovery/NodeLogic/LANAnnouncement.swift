// A host's multicast message on its local network: where it is now, and its certificates, for hosts of its domain alone.
//
//   16 bytes of salt ‖ ChaChaPoly(k, 0, [1, announcement, leaf, issuer])      k = B(B(discovery key, purpose), salt)
//
// To others it is noise. Its contents are verified like a neighbour's messages: by its signatures.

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

    /// - Parameter salt: 16 fresh bytes.
    package func sealed(under key: DiscoveryKey, salt: [UInt8]) -> [UInt8] {
        let items: [CBOR] = [.unsigned(1), .bytes(announcement), .bytes(leaf), .bytes(issuer)]
        return LANAnnouncement.sealed(plain: CBOR.array(items).encoded(), under: key, salt: salt)
    }

    static func sealed(plain: [UInt8], under key: DiscoveryKey, salt: [UInt8]) -> [UInt8] {
        salt + cipher(key, salt).seal(nonce: 0, associatedData: [], plaintext: plain)
    }

    /// Nil for a datagram that isn't from this domain.
    package init?(opening datagram: [UInt8], under key: DiscoveryKey) {
        guard datagram.count <= Limits.lanAnnouncementBytesMaximum, datagram.count > LANAnnouncement.saltBytes
        else {
            return nil
        }
        let cipher = LANAnnouncement.cipher(key, Array(datagram.prefix(LANAnnouncement.saltBytes)))
        let sealed = Array(datagram.dropFirst(LANAnnouncement.saltBytes))
        guard let plain = try? cipher.open(nonce: 0, associatedData: [], ciphertext: sealed),
            let (kind, fields) = try? CBORFields.nodeMessage(plain, of: "greeting"), kind == 1,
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

    private static func cipher(_ key: DiscoveryKey, _ salt: [UInt8]) -> ChaChaPoly {
        let purpose = BLAKE2b.hash(Array("mesh/1 greeting on a local network".utf8), key: key.bytes)
        return ChaChaPoly(key: SecretBytes(copying: BLAKE2b.hash(salt, key: purpose)))
    }
}

extension Limits {
    /// An announcement and two certificates, with what is around them.
    package static let lanAnnouncementBytesMaximum = 2_720
}
