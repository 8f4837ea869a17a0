import Identity

/// The ciphers that a side can use for records beside ChaChaPoly, which everybody can, as its proof in a handshake
/// states them. Bits without a name here are another version's.
package struct RecordCiphers: OptionSet, Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) { self.rawValue = rawValue }

    package static let aesGCM = RecordCiphers(rawValue: 1)

    /// The ciphers that this processor has instructions for. Without them ChaChaPoly is the quicker one.
    package static var ofThisProcessor: RecordCiphers { NoiseCipher.aesGCM.isAvailable ? .aesGCM : [] }

    /// The cipher that both sides use once each knows the other's set.
    func choice(with other: RecordCiphers) -> NoiseCipher {
        intersection(other).contains(.aesGCM) ? .aesGCM : .chaChaPoly
    }
}
