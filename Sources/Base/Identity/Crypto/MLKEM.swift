import CCrypto

/// ML-KEM-768 (FIPS 203), provided by libcrypto 3.5 or later. Seeds are passed in as arguments; a seed of the wrong length is a
/// programmer error.
package struct MLKEM: Sendable {
    package static let keyByteCount = Int(MESH_MLKEM_KEY_BYTES)
    package static let ciphertextByteCount = Int(MESH_MLKEM_CIPHERTEXT_BYTES)

    /// The implementation in this host's libcrypto; nil if that lacks ML-KEM. The first use loads the library.
    package static let system = MLKEM(library: "libcrypto.so.3")

    private nonisolated(unsafe) let functions: OpaquePointer

    package init?(library: String) {
        guard let functions = mesh_mlkem_load(library) else { return nil }
        self.functions = functions
    }

    /// Returns a shared secret and the ciphertext that encapsulates it for the key's owner, or nil if the key is invalid.
    ///
    /// - Parameter seed: 32 random bytes.
    package func encapsulate(to key: [UInt8], seed: SecretBytes) -> (
        ciphertext: [UInt8], secret: SecretBytes
    )? {
        precondition(seed.count == 32, "the seed of a ciphertext has 32 bytes")
        guard key.count == MLKEM.keyByteCount else { return nil }
        var ciphertext = [UInt8](repeating: 0, count: MLKEM.ciphertextByteCount)
        var isDone = false
        let secret = SecretBytes(count: 32) { out in
            isDone = seed.withUnsafeBytes {
                mesh_mlkem_encapsulate(functions, key, $0.octets, &ciphertext, out.octets) == 1
            }
        }
        return isDone ? (ciphertext, secret) : nil
    }

    package final class KeyPair {
        package let publicKey: [UInt8]
        private let kem: MLKEM
        private let pair: OpaquePointer

        /// Generates a key pair. Returns nil if libcrypto fails, for example for lack of memory.
        ///
        /// - Parameter seed: 64 random bytes.
        package init?(_ kem: MLKEM, seed: SecretBytes) {
            precondition(seed.count == 64, "the seed of an ML-KEM key has 64 bytes")
            var key = [UInt8](repeating: 0, count: MLKEM.keyByteCount)
            let made = seed.withUnsafeBytes { mesh_mlkem_generate(kem.functions, $0.octets, &key) }
            guard let made else { return nil }
            self.kem = kem
            pair = made
            publicKey = key
        }

        deinit { mesh_mlkem_free(kem.functions, pair) }

        /// Returns the shared secret, or nil if the ciphertext has the wrong length or libcrypto fails. A modified ciphertext
        /// yields a different secret.
        package func decapsulate(_ ciphertext: [UInt8]) -> SecretBytes? {
            guard ciphertext.count == MLKEM.ciphertextByteCount else { return nil }
            var isDone = false
            let secret = SecretBytes(count: 32) {
                isDone = mesh_mlkem_decapsulate(kem.functions, pair, ciphertext, $0.octets) == 1
            }
            return isDone ? secret : nil
        }
    }
}
