import Identity

/// The chaining key and handshake hash that every message of a handshake is mixed into (§5.2).
struct SymmetricState {
    private let hash: any NoiseHash.Type
    private let cipher: NoiseCipher
    private var cipherState = CipherState()
    private var chainingKey: SecretBytes
    /// The handshake hash, `h` in the Noise specification.
    private(set) var handshakeHash: [UInt8]

    /// Noise's InitializeSymmetric.
    init(protocolName: String, cipher: NoiseCipher, hash: any NoiseHash.Type) {
        self.cipher = cipher
        self.hash = hash
        let name = Array(protocolName.utf8)
        handshakeHash =
            name.count <= hash.hashByteCount
            ? name + [UInt8](repeating: 0, count: hash.hashByteCount - name.count) : hash.hash(name)
        chainingKey = SecretBytes(copying: handshakeHash)
    }

    var hasKey: Bool { cipherState.hasKey }

    mutating func mixKey(_ input: SecretBytes) {
        input.withUnsafeBytes { mixKey($0) }
    }

    mutating func mixKey(_ input: UnsafeRawBufferPointer) {
        let outputs = hash.hkdf(chainingKey: chainingKey, input: input, outputCount: 2)
        chainingKey = outputs[0]
        cipherState = makeCipherState(outputs[1])
    }

    mutating func mixHash(_ bytes: [UInt8]) {
        handshakeHash = hash.hash(handshakeHash, bytes)
    }

    mutating func mixKeyAndHash(_ input: SecretBytes) {
        let outputs = input.withUnsafeBytes {
            hash.hkdf(chainingKey: chainingKey, input: $0, outputCount: 3)
        }
        chainingKey = outputs[0]
        mixHash(outputs[1].withUnsafeBytes { Array($0) })
        cipherState = makeCipherState(outputs[2])
    }

    mutating func encryptAndHash(_ plaintext: [UInt8]) throws(NoiseError) -> [UInt8] {
        let ciphertext = try cipherState.encrypt(associatedData: handshakeHash, plaintext: plaintext)
        mixHash(ciphertext)
        return ciphertext
    }

    mutating func decryptAndHash(_ ciphertext: [UInt8]) throws(NoiseError) -> [UInt8] {
        let plaintext = try cipherState.decrypt(associatedData: handshakeHash, ciphertext: ciphertext)
        mixHash(ciphertext)
        return plaintext
    }

    /// Noise's Split: returns the initiator's sending state, followed by the responder's.
    func split() -> (CipherState, CipherState) {
        let outputs = hash.hkdf(chainingKey: chainingKey, input: .empty, outputCount: 2)
        return (makeCipherState(outputs[0]), makeCipherState(outputs[1]))
    }

    private func makeCipherState(_ output: SecretBytes) -> CipherState {
        CipherState(key: SymmetricState.truncatedToKeySize(output), cipher: cipher)
    }

    /// Truncates a 64-byte hash output to the cipher's 32-byte key size.
    private static func truncatedToKeySize(_ output: SecretBytes) -> SecretBytes {
        guard output.count > AEAD.keyByteCount else { return output }
        return SecretBytes(count: AEAD.keyByteCount) { out in
            output.withUnsafeBytes {
                out.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[..<AEAD.keyByteCount]))
            }
        }
    }
}
