// The hash functions of Noise (§4.3), implemented with libsodium.

import CSodium

/// A hash function that Noise can run on.
package protocol NoiseHash {
    /// The hash's name in Noise protocol names, such as `SHA256`.
    static var noiseName: String { get }
    /// The hash length in bytes (Noise's HASHLEN): 32 or 64.
    static var hashByteCount: Int { get }
    /// The size of the internal block to which HMAC pads its key (Noise's BLOCKLEN): at most 128 bytes.
    static var blockByteCount: Int { get }
    /// Writes the hash of `first` followed by `second` to `out`, as `hashByteCount` bytes.
    static func hash(
        _ first: UnsafeRawBufferPointer, _ second: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer)
}

extension SHA256: NoiseHash {
    package static var noiseName: String { "SHA256" }
    package static var hashByteCount: Int { 32 }
    package static var blockByteCount: Int { 64 }

    package static func hash(
        _ first: UnsafeRawBufferPointer, _ second: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer
    ) {
        _ = sodium
        var state = crypto_hash_sha256_state()
        crypto_hash_sha256_init(&state)
        for piece in [first, second] where piece.count > 0 {
            crypto_hash_sha256_update(
                &state, piece.baseAddress!.assumingMemoryBound(to: UInt8.self), UInt64(piece.count))
        }
        crypto_hash_sha256_final(&state, out.baseAddress!.assumingMemoryBound(to: UInt8.self))
        sodium_memzero(&state, MemoryLayout<crypto_hash_sha256_state>.size)
    }
}

extension NoiseHash {
    package static func hash(_ first: [UInt8], _ second: [UInt8] = []) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: hashByteCount) { out, count in
            first.withUnsafeBytes { first in
                second.withUnsafeBytes { hash(first, $0, into: UnsafeMutableRawBufferPointer(out)) }
            }
            count = hashByteCount
        }
    }

    /// Writes the HMAC (RFC 2104) of `first` followed by the optional byte `last`. The key must not be longer than a block.
    ///
    /// Intermediate values are zeroed afterwards.
    package static func hmac(
        key: UnsafeRawBufferPointer, message first: UnsafeRawBufferPointer, trailingByte last: UInt8?,
        into out: UnsafeMutableRawBufferPointer
    ) {
        precondition(key.count <= blockByteCount && first.count <= 64)
        // The scratch buffer holds the padded key, followed by the inner hash's message.
        withZeroedScratchBuffer(count: blockByteCount + 65) { scratch in
            let pad = UnsafeMutableRawBufferPointer(rebasing: scratch[..<blockByteCount])
            let text = UnsafeMutableRawBufferPointer(rebasing: scratch[blockByteCount...])
            pad.copyMemory(from: key)
            for index in 0..<blockByteCount { pad[index] ^= 0x36 }
            var textCount = first.count
            if textCount > 0 { text.copyMemory(from: first) }
            if let last {
                text[textCount] = last
                textCount += 1
            }
            let inner = UnsafeMutableRawBufferPointer(rebasing: text[..<hashByteCount])
            let joined = UnsafeRawBufferPointer(rebasing: text[..<textCount])
            withZeroedScratchBuffer(count: hashByteCount) {
                hash(UnsafeRawBufferPointer(pad), joined, into: $0)
                inner.copyMemory(from: UnsafeRawBufferPointer($0))
            }
            for index in 0..<blockByteCount { pad[index] ^= 0x36 ^ 0x5C }
            hash(UnsafeRawBufferPointer(pad), UnsafeRawBufferPointer(inner), into: out)
        }
    }

    /// Returns `outputCount` (2 or 3) keys of `hashByteCount` bytes each, derived with Noise's HKDF (§4.3).
    ///
    /// - Parameter input: 0, 32 or `hashByteCount` bytes.
    package static func hkdf(
        chainingKey: SecretBytes, input: UnsafeRawBufferPointer, outputCount: UInt8
    ) -> [SecretBytes] {
        withZeroedScratchBuffer(count: hashByteCount) { temporaryKey in
            chainingKey.withUnsafeBytes {
                hmac(key: $0, message: input, trailingByte: nil, into: temporaryKey)
            }
            var outputs: [SecretBytes] = []
            for number in 1...outputCount {
                let previous = outputs.last
                outputs.append(
                    SecretBytes(count: hashByteCount) { out in
                        let key = UnsafeRawBufferPointer(temporaryKey)
                        guard let previous else {
                            return hmac(key: key, message: .empty, trailingByte: number, into: out)
                        }
                        previous.withUnsafeBytes {
                            hmac(key: key, message: $0, trailingByte: number, into: out)
                        }
                    })
            }
            return outputs
        }
    }
}

/// Calls `body` with a zeroed temporary buffer, and zeroes the buffer again afterwards.
private func withZeroedScratchBuffer<Result>(
    count: Int, _ body: (UnsafeMutableRawBufferPointer) -> Result
) -> Result {
    withUnsafeTemporaryAllocation(byteCount: count, alignment: 16) { scratch in
        scratch.initializeMemory(as: UInt8.self, repeating: 0)
        defer { sodium_memzero(scratch.baseAddress!, count) }
        return body(scratch)
    }
}
