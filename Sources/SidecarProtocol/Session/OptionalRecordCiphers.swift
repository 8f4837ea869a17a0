import Identity

/// The record ciphers that a peer supports in addition to the mandatory ChaChaPoly, as listed in the peer's handshake. Bits
/// without a constant here belong to other versions.
package struct OptionalRecordCiphers: OptionSet, Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) { self.rawValue = rawValue }

    package static let aesGCM = OptionalRecordCiphers(rawValue: 1)

    /// The optional ciphers for which this processor has hardware instructions. Without them, ChaChaPoly is faster.
    package static var ofThisProcessor: OptionalRecordCiphers {
        NoiseCipher.aesGCM.isAvailable ? .aesGCM : []
    }

    /// Returns the record cipher to use with a peer that supports `other`: AES-GCM if both sides do, and otherwise ChaChaPoly.
    func negotiatedCipher(with other: OptionalRecordCiphers) -> NoiseCipher {
        intersection(other).contains(.aesGCM) ? .aesGCM : .chaChaPoly
    }
}
