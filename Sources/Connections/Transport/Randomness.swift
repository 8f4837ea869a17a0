import Glibc
import Identity

extension SecretBytes {
    /// 32 bytes of the kernel's randomness, which no other memory has held.
    package static func random() -> SecretBytes { random(count: 32) }

    static func random(count: Int) -> SecretBytes {
        SecretBytes(count: count) { out in
            // At most 256 bytes come at once, whole, as soon as the kernel has any (getentropy(3)).
            precondition(getentropy(out.baseAddress!, out.count) == 0, "getentropy failed")
        }
    }
}
