import CCrypto
import CSodium

/// The ciphers for a Noise handshake and the records that follow it. The raw values are Noise's names (§12.3, §12.4).
package enum NoiseCipher: String, CaseIterable, Sendable {
    /// ChaCha20-Poly1305 (RFC 8439).
    case chaChaPoly = "ChaChaPoly"
    /// AES-256-GCM (NIST SP 800-38D), for processors that have instructions for it.
    case aesGCM = "AESGCM"

    /// Whether this processor and libsodium support the cipher. If not, no key of this cipher may be used.
    package var isAvailable: Bool {
        _ = sodium
        return self == .chaChaPoly || crypto_aead_aes256gcm_is_available() == 1
    }

    /// Returns the 12-byte nonce for a counter: 4 zero bytes, then the counter.
    func nonce(_ counter: UInt64) -> (UInt32, UInt32, UInt32) {
        let high = UInt32(truncatingIfNeeded: counter >> 32)
        let low = UInt32(truncatingIfNeeded: counter)
        return switch self {
        case .chaChaPoly: (0, low.littleEndian, high.littleEndian)
        case .aesGCM: (0, high.bigEndian, low.bigEndian)
        }
    }

    var bulkKind: mesh_bulk_kind {
        switch self {
        case .chaChaPoly: MESH_CHACHA20_POLY1305
        case .aesGCM: MESH_AES_256_GCM
        }
    }
}
