import Glibc
import Identity

extension SecretBytes {
    /// Returns 32 random bytes from the kernel, written directly into secret storage without an intermediate copy.
    package static func random() -> SecretBytes { random(count: 32) }

    static func random(count: Int) -> SecretBytes {
        SecretBytes(count: count) { out in
            // getentropy(3) fills the whole buffer, of at most 256 bytes, once the kernel's random source is ready.
            precondition(getentropy(out.baseAddress!, out.count) == 0, "getentropy failed")
        }
    }
}
