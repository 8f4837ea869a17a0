import Identity
import Primitives

/// A notice that one incarnation (sidecar process) of an instance has exited. The sidecar signs it in advance and leaves it with
/// its node, which publishes it as soon as the process exits.
///
/// A tombstone cancels only that incarnation's announcements, up to its sequence number. It doesn't affect a replacement
/// sidecar's announcements, nor later ones if it is replayed.
package struct Tombstone: Hashable, Sendable {
    package let instance: InstanceID
    package let incarnation: UInt64
    /// The highest announcement sequence number that this tombstone cancels.
    package let sequence: UInt64
    /// The `Certificate.hash` of the sidecar's certificate. That certificate's key signs this exit notice.
    package let certificateHash: [UInt8]
    /// When the sidecar's certificate expires. Once the allowed clock skew has passed too, none of the sidecar's announcements is
    /// left for this exit notice to cancel.
    package let notAfter: WallTime

    private var signed: SignedBytes?

    /// Creates an unsigned notice that a sidecar has exited.
    ///
    /// - Parameter certificate: the sidecar's own leaf certificate. Passing any other kind of certificate is a programming error.
    package init(certificate: Certificate, incarnation: UInt64, sequence: UInt64) {
        guard let instance = certificate.contents.instance else {
            preconditionFailure("only a leaf leaves a tombstone")
        }
        self.instance = instance
        certificateHash = certificate.hash
        notAfter = certificate.notAfter
        self.incarnation = incarnation
        self.sequence = sequence
    }

    /// Signs the tombstone, and returns the bytes to register with the node.
    package func signed(by key: SigningKeyPair) -> [UInt8] {
        SignedBytes(body: encodedBody(), context: .tombstone, signedBy: key).encoded()
    }

    /// Throws unless the tombstone was signed by the instance that it names.
    ///
    /// - Parameter certificate: a leaf that `TrustBundle.verify` has accepted.
    package func verify(certificate: Certificate) throws(AnnouncementError) {
        guard certificate.contents.instance == instance else { throw .wrongCertificate }
        guard let signed, signed.isValid(context: .tombstone, signedBy: certificate.signingKey) else {
            throw .badSignature
        }
    }

    package func cancels(_ announcement: Announcement) -> Bool {
        announcement.instance == instance && announcement.incarnation == incarnation
            && announcement.sequence <= sequence
    }
}

// MARK: - Encoding

extension Tombstone {
    private enum TombstoneFieldKey {
        static let instance: UInt64 = 2
        static let incarnation: UInt64 = 3
        static let sequence: UInt64 = 4
        static let certificateHash: UInt64 = 5
        static let notAfter: UInt64 = 6
    }

    private func encodedBody() -> [UInt8] {
        var written = VersionedCBORFields()
        written.known[TombstoneFieldKey.instance] = .bytes(instance.bytes)
        written.known[TombstoneFieldKey.incarnation] = .unsigned(incarnation)
        written.known[TombstoneFieldKey.sequence] = .unsigned(sequence)
        written.known[TombstoneFieldKey.certificateHash] = .bytes(certificateHash)
        written.known[TombstoneFieldKey.notAfter] = notAfter.item
        return written.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(AnnouncementError) {
        guard bytes.count <= Limits.tombstoneBytesMaximum else {
            throw .tooLong(bytes.count, maximum: Limits.tombstoneBytesMaximum)
        }
        let signed: SignedBytes
        do { signed = try SignedBytes(canonical: bytes) } catch { throw AnnouncementError(error) }
        let fields: CBORFields
        do {
            fields = try VersionedCBORFields(
                canonical: signed.body, of: "tombstone",
                keys: TombstoneFieldKey.instance...TombstoneFieldKey.notAfter
            ).known
        } catch { throw AnnouncementError(error) }
        do throws(CBORError) {
            instance = try fields.bytes(TombstoneFieldKey.instance, "instance", as: InstanceID.init)
            incarnation = try fields.unsigned(TombstoneFieldKey.incarnation, "incarnation")
            sequence = try fields.unsigned(TombstoneFieldKey.sequence, "sequence")
            certificateHash = try fields.bytes(
                TombstoneFieldKey.certificateHash, "certificate hash", count: 32)
            notAfter = try fields.wallTime(TombstoneFieldKey.notAfter, "not-after")
        } catch { throw AnnouncementError(error) }
        self.signed = signed
    }
}
