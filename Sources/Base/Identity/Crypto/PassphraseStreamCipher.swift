// A stream of any length, encrypted with a passphrase.
//
//     header   "mesh sealed 1\n", 16 bytes of salt
//     piece…   a 4-byte big-endian length, and that many bytes of ChaCha20-Poly1305
//
// The key is derived with Argon2id. A piece's nonce is its sequence number, so that pieces can't be reordered or omitted. An
// empty piece ends the stream, so that it can't be truncated either.

import CSodium

package struct PassphraseStreamCipher {
    package static let saltByteCount = 16
    private static let mark = Array("mesh sealed 1\n".utf8)
    package static let headerByteCount = mark.count + saltByteCount
    package static let pieceBytesMaximum = 1 << 20

    package let header: [UInt8]
    private let cipher: AEAD
    private var number: UInt64 = 0

    package static func header(salt: [UInt8]) -> [UInt8] { mark + salt }

    package static func isHeader(_ bytes: [UInt8]) -> Bool {
        bytes.count == headerByteCount && bytes.starts(with: mark)
    }

    /// Derives the key. Returns nil if the header is invalid, or the 64 MiB that Argon2id needs aren't available.
    package init?(header: [UInt8], passphrase: [UInt8]) {
        guard PassphraseStreamCipher.isHeader(header), sodium_init() >= 0 else { return nil }
        var status: Int32 = -1
        let key = SecretBytes(count: AEAD.keyByteCount) { out in
            status = crypto_pwhash(
                out.baseAddress!.assumingMemoryBound(to: UInt8.self), UInt64(out.count),
                passphrase.map { CChar(truncatingIfNeeded: $0) }, UInt64(passphrase.count),
                Array(header.suffix(PassphraseStreamCipher.saltByteCount)), 4, 64 << 20,
                crypto_pwhash_alg_argon2id13())
        }
        guard status == 0 else { return nil }
        self.header = header
        cipher = AEAD(.chaChaPoly, key: key)
    }

    /// Encrypts the stream's next piece, and returns it with its length prefix.
    package mutating func seal(_ piece: [UInt8]) -> [UInt8] {
        defer { number += 1 }
        let sealed = cipher.seal(nonce: number, associatedData: header, plaintext: piece)
        return withUnsafeBytes(of: UInt32(sealed.count).bigEndian) { Array($0) } + sealed
    }

    /// Decodes a piece's length prefix. Returns nil if the prefix doesn't have 4 bytes or the length exceeds the maximum.
    package static func decodeChunkLength(_ bytes: [UInt8]) -> Int? {
        let length = bytes.reduce(0) { $0 << 8 | Int($1) }
        return bytes.count == 4 && length <= pieceBytesMaximum + AEAD.tagByteCount ? length : nil
    }

    /// Decrypts the stream's next piece. Returns nil if the piece is damaged or out of order, or the passphrase is wrong.
    package mutating func open(_ sealed: [UInt8]) -> [UInt8]? {
        defer { number += 1 }
        return try? cipher.open(nonce: number, associatedData: header, ciphertext: sealed)
    }
}
