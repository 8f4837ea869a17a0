// The record ciphers: ChaCha20-Poly1305 and AES-256-GCM, each with the nonce format that Noise specifies.
//
// Theory of operation
//
//   Two libraries produce identical output. libsodium has less overhead per call; libcrypto is 2 to 2.5 times faster on a large
//   record, but costs 2 MB and a few milliseconds to load. So records smaller than `bulkByteCountMinimum` use libsodium, and the
//   others use libcrypto, which is loaded for the first such record at the latest. If it can't be loaded, libsodium handles all
//   records.
//
//   The overloads that take arrays are mainly for handshakes and small control messages. They never load libcrypto.

import CCrypto
import CSodium

/// An AEAD key, and its libcrypto key schedules, which are created for the first large record. Not thread-safe.
package class AEAD {
    package static let keyByteCount = 32
    package static let tagByteCount = 16
    /// The smallest record that goes to libcrypto, if present; below this size the call costs more than it saves.
    package static let bulkByteCountMinimum = 1024

    package let cipher: NoiseCipher
    private let key: SecretBytes
    private let usesBulkCipher: Bool
    private var sealing = LibcryptoCipherState.untried
    private var opening = LibcryptoCipherState.untried

    private enum LibcryptoCipherState {
        case untried
        case unavailable
        case ready(OpaquePointer)
    }

    /// Creates a cipher with the given key.
    ///
    /// - Parameters:
    ///   - key: the 32-byte key; any other length is a programmer error.
    ///   - usesBulkCipher: false to use only libsodium, for tests and for keys that encrypt little data.
    package init(_ cipher: NoiseCipher, key: SecretBytes, usesBulkCipher: Bool = true) {
        _ = sodium
        precondition(key.count == AEAD.keyByteCount, "a key has 32 bytes")
        self.cipher = cipher
        self.key = key
        self.usesBulkCipher = usesBulkCipher
    }

    /// Derives a 32-byte key that reveals nothing about this key, or about keys derived with other labels.
    package func derivedKey(_ label: [UInt8]) -> SecretBytes {
        SecretBytes(count: AEAD.keyByteCount) { out in
            key.withUnsafeBytes {
                _ = crypto_generichash_blake2b(
                    out.octets!, out.count, label, UInt64(label.count), $0.octets!, $0.count)
            }
        }
    }

    deinit {
        for case .ready(let cipher) in [sealing, opening] { mesh_bulk_free(cipher) }
    }

    // MARK: The data path

    /// Encrypts `header` followed by `payload` into `out`, and appends the tag, without an intermediate buffer. The payload may
    /// already be in `out` at offset `header.count`; nothing else may overlap.
    ///
    /// - Parameter out: at least `header.count + payload.count + 16` bytes.
    package func seal(
        nonce: UInt64, associatedData: UnsafeRawBufferPointer = .empty, header: UnsafeRawBufferPointer,
        payload: UnsafeRawBufferPointer, into out: UnsafeMutableRawBufferPointer
    ) {
        let count = header.count + payload.count
        precondition(out.count >= count + AEAD.tagByteCount, "no room for the sealed bytes")
        if count >= AEAD.bulkByteCountMinimum, let cipher = libcryptoSealingContext() {
            let sealed = withNonce(nonce) {
                mesh_bulk_seal(
                    cipher, $0, associatedData.baseAddress, associatedData.count, header.baseAddress,
                    header.count, payload.baseAddress, payload.count, out.baseAddress)
            }
            precondition(sealed == 1, "libcrypto can't encrypt")
            return
        }
        // libsodium needs contiguous input, so join the header and payload in the output buffer and encrypt in place.
        let body = UnsafeMutableRawBufferPointer(rebasing: out[header.count...])
        if payload.count > 0, payload.baseAddress != UnsafeRawPointer(body.baseAddress) {
            body.copyMemory(from: payload)
        }
        out.copyMemory(from: header)
        sealWithSodium(nonce, associatedData, UnsafeRawBufferPointer(rebasing: out[..<count]), out)
    }

    /// Encrypts `plaintext` into `out`, and appends the tag. `plaintext` may be located at the start of `out`.
    package func seal(
        nonce: UInt64, associatedData: UnsafeRawBufferPointer = .empty, plaintext: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer
    ) {
        seal(
            nonce: nonce, associatedData: associatedData, header: .empty, payload: plaintext, into: out)
    }

    /// Checks the tag at the end of `ciphertext`, and writes the `ciphertext.count - 16` bytes of plaintext. `out` may begin
    /// where `ciphertext` begins, and mustn't overlap it otherwise.
    ///
    /// On failure the output is zeroed, so that no unauthenticated plaintext remains.
    package func open(
        nonce: UInt64, associatedData: UnsafeRawBufferPointer = .empty,
        ciphertext: UnsafeRawBufferPointer, into out: UnsafeMutableRawBufferPointer
    ) throws(CryptoError) {
        let count = ciphertext.count - AEAD.tagByteCount
        guard count >= 0 else { throw .truncated }
        precondition(out.count >= count, "no room for the opened bytes")
        let opened: Bool
        if count >= AEAD.bulkByteCountMinimum, let cipher = libcryptoOpeningContext() {
            opened = withNonce(nonce) {
                mesh_bulk_open(
                    cipher, $0, associatedData.baseAddress, associatedData.count, ciphertext.baseAddress,
                    ciphertext.count, out.baseAddress) == 1
            }
        } else {
            opened = openWithSodium(nonce, associatedData, ciphertext, out)
        }
        guard opened else {
            if count > 0 { sodium_memzero(out.baseAddress!, count) }
            throw .authenticationFailed
        }
    }

    // MARK: Small messages

    /// Encrypts a small message with libsodium, and returns the ciphertext followed by the tag.
    package func seal(nonce: UInt64, associatedData: [UInt8], plaintext: [UInt8]) -> [UInt8] {
        let count = plaintext.count + AEAD.tagByteCount
        return [UInt8](unsafeUninitializedCapacity: count) { out, written in
            associatedData.withUnsafeBytes { associatedData in
                plaintext.withUnsafeBytes {
                    sealWithSodium(nonce, associatedData, $0, UnsafeMutableRawBufferPointer(out))
                }
            }
            written = count
        }
    }

    /// Authenticates and decrypts a small message with libsodium.
    package func open(
        nonce: UInt64, associatedData: [UInt8], ciphertext: [UInt8]
    ) throws(CryptoError) -> [UInt8] {
        let count = ciphertext.count - AEAD.tagByteCount
        guard count >= 0 else { throw .truncated }
        var opened = false
        let plaintext = [UInt8](unsafeUninitializedCapacity: count) { out, written in
            associatedData.withUnsafeBytes { associatedData in
                ciphertext.withUnsafeBytes {
                    opened = openWithSodium(nonce, associatedData, $0, UnsafeMutableRawBufferPointer(out))
                }
            }
            written = opened ? count : 0
        }
        guard opened else { throw .authenticationFailed }
        return plaintext
    }
}

/// ChaCha20-Poly1305, for uses other than session records.
package final class ChaChaPoly: AEAD {
    package init(key: SecretBytes, usesBulkCipher: Bool = true) {
        super.init(.chaChaPoly, key: key, usesBulkCipher: usesBulkCipher)
    }
}

extension UnsafeRawBufferPointer {
    @inlinable package static var empty: UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(start: nil, count: 0)
    }
}

/// Loads libcrypto now, so that the first large record isn't delayed. Returns false if libcrypto is missing; libsodium is then
/// used instead, at about 40 % of the speed.
@discardableResult
package func preloadLibcrypto() -> Bool { mesh_bulk_load() == 1 }

// MARK: - Library selection

extension AEAD {
    private func libcryptoSealingContext() -> OpaquePointer? {
        if case .untried = sealing { sealing = makeLibcryptoCipher(encrypts: 1) }
        guard case .ready(let cipher) = sealing else { return nil }
        return cipher
    }

    private func libcryptoOpeningContext() -> OpaquePointer? {
        if case .untried = opening { opening = makeLibcryptoCipher(encrypts: 0) }
        guard case .ready(let cipher) = opening else { return nil }
        return cipher
    }

    private func makeLibcryptoCipher(encrypts: Int32) -> LibcryptoCipherState {
        guard usesBulkCipher,
            let schedule = key.withUnsafeBytes({ mesh_bulk_new(cipher.bulkKind, $0.octets!, encrypts) })
        else { return .unavailable }
        return .ready(schedule)
    }

    private func sealWithSodium(
        _ nonce: UInt64, _ associatedData: UnsafeRawBufferPointer, _ plaintext: UnsafeRawBufferPointer,
        _ out: UnsafeMutableRawBufferPointer
    ) {
        let encrypt =
            switch cipher {
            case .chaChaPoly: crypto_aead_chacha20poly1305_ietf_encrypt
            case .aesGCM: crypto_aead_aes256gcm_encrypt
            }
        let failure = key.withUnsafeBytes { key in
            withNonce(nonce) {
                encrypt(
                    out.octets!, nil, plaintext.octets, UInt64(plaintext.count), associatedData.octets,
                    UInt64(associatedData.count), nil, $0, key.octets!)
            }
        }
        precondition(failure == 0, "libsodium can't encrypt")
    }

    private func openWithSodium(
        _ nonce: UInt64, _ associatedData: UnsafeRawBufferPointer, _ ciphertext: UnsafeRawBufferPointer,
        _ out: UnsafeMutableRawBufferPointer
    ) -> Bool {
        let decrypt =
            switch cipher {
            case .chaChaPoly: crypto_aead_chacha20poly1305_ietf_decrypt
            case .aesGCM: crypto_aead_aes256gcm_decrypt
            }
        return key.withUnsafeBytes { key in
            withNonce(nonce) {
                decrypt(
                    out.octets, nil, nil, ciphertext.octets!, UInt64(ciphertext.count),
                    associatedData.octets, UInt64(associatedData.count), $0, key.octets!) == 0
            }
        }
    }

    private func withNonce<Result>(_ counter: UInt64, _ body: (UnsafePointer<UInt8>) -> Result) -> Result {
        var nonce = cipher.nonce(counter)
        return withUnsafeBytes(of: &nonce) { body($0.octets!) }
    }
}

extension UnsafeRawBufferPointer {
    var octets: UnsafePointer<UInt8>? { baseAddress?.assumingMemoryBound(to: UInt8.self) }
}

extension UnsafeMutableRawBufferPointer {
    var octets: UnsafeMutablePointer<UInt8>? { baseAddress?.assumingMemoryBound(to: UInt8.self) }
}
