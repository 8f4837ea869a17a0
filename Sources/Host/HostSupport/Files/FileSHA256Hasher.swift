// Computes the SHA-256 of images and executables.
//
// libcrypto is preferred because it uses the processor's vector or SHA instructions, and libsodium doesn't. The launcher uses
// libsodium instead of this type. The launcher also hashes files after entering a container image, and must not load libraries
// there.

import Glibc
import Identity
import Primitives

package struct FileSHA256Hasher {
    /// The declarations of SHA256_Init, SHA256_Update and SHA256_Final, whose ABI is stable within OpenSSL 3.
    private struct Libcrypto {
        typealias Start = @convention(c) (UnsafeMutableRawPointer) -> Int32
        typealias Update = @convention(c) (UnsafeMutableRawPointer, UnsafeRawPointer?, Int) -> Int32
        typealias Finish = @convention(c) (UnsafeMutableRawPointer, UnsafeMutableRawPointer) -> Int32

        let start: Start
        let update: Update
        let finish: Finish

        static let shared: Libcrypto? = {
            guard let library = dlopen("libcrypto.so.3", RTLD_NOW | RTLD_LOCAL),
                let start = dlsym(library, "SHA256_Init"), let update = dlsym(library, "SHA256_Update"),
                let finish = dlsym(library, "SHA256_Final")
            else { return nil }
            return Libcrypto(
                start: unsafeBitCast(start, to: Start.self), update: unsafeBitCast(update, to: Update.self),
                finish: unsafeBitCast(finish, to: Finish.self))
        }()
    }

    private let libcrypto: Libcrypto? = Libcrypto.shared
    /// libcrypto's SHA256_CTX, which has 112 bytes.
    private var context: [UInt64] = [UInt64](repeating: 0, count: 14)
    /// The implementation that is used if libcrypto isn't installed.
    private var fallback: SHA256.Incremental = SHA256.Incremental()

    package init() { _ = libcrypto?.start(&context) }

    package mutating func update(_ bytes: UnsafeRawBufferPointer) {
        guard let libcrypto else { return fallback.update(bytes) }
        _ = libcrypto.update(&context, bytes.baseAddress, bytes.count)
    }

    /// Returns the hash in hexadecimal digits.
    package consuming func finalize() -> String {
        guard let libcrypto else { return fallback.finalize().hex }
        var digest: [UInt8] = [UInt8](repeating: 0, count: 32)
        _ = libcrypto.finish(&digest, &context)
        return digest.hex
    }

    /// Hashes an open file from its start, without moving its offset.
    package static func hexDigest(_ file: Int32) -> String {
        var hash: FileSHA256Hasher = FileSHA256Hasher()
        var buffer: [UInt8] = [UInt8](repeating: 0, count: 1 << 18)
        var offset: off_t = 0
        while case let count = pread(file, &buffer, buffer.count, offset), count > 0 {
            buffer.withUnsafeBytes { hash.update(UnsafeRawBufferPointer(rebasing: $0[..<count])) }
            offset += off_t(count)
        }
        return hash.finalize()
    }
}
