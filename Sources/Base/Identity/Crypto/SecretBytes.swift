import CCrypto
import CSodium

/// Secret bytes that are never printed, and are zeroed when the last reference is released. Keys (up to 64 bytes) are stored in
/// memory that is neither swapped out nor dumped, as far as the process may lock memory.
package final class SecretBytes: Sendable, CustomStringConvertible, CustomReflectable {
    package let count: Int
    private nonisolated(unsafe) let storage: UnsafeMutableRawPointer

    /// Copies the bytes. The source array isn't wiped.
    package convenience init(copying bytes: [UInt8]) {
        self.init(count: bytes.count) { $0.copyBytes(from: bytes) }
    }

    /// Allocates `count` zeroed bytes, and calls `fill` to initialize them. They are immutable afterwards.
    package init<Failure: Error>(
        count: Int, fill: (UnsafeMutableRawBufferPointer) throws(Failure) -> Void
    ) throws(Failure) {
        self.count = count
        storage = mesh_secret_take(count)
        try fill(UnsafeMutableRawBufferPointer(start: storage, count: count))
    }

    deinit { mesh_secret_give(storage, count) }

    package func withUnsafeBytes<Result, Failure: Error>(
        _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        try body(UnsafeRawBufferPointer(start: storage, count: count))
    }

    package var description: String { "SecretBytes(\(count) bytes)" }
    package var customMirror: Mirror { Mirror(self, children: []) }
}

/// The memory in which this process stores its secrets.
package enum SecretMemory {
    /// The number of bytes in locked pages, and in pages that couldn't be locked because of RLIMIT_MEMLOCK and so may be swapped out.
    package static var pages: (locked: Int, unlocked: Int) {
        var locked = 0
        var unlocked = 0
        mesh_secret_pages(&locked, &unlocked)
        return (locked, unlocked)
    }

    /// Zeroes an array that a secret was copied from. The array's storage must be uniquely referenced.
    package static func wipe(_ bytes: inout [UInt8]) {
        bytes.withUnsafeMutableBytes { if $0.count > 0 { sodium_memzero($0.baseAddress!, $0.count) } }
    }
}

/// Whether two byte strings are equal, in a time that depends on their lengths alone.
package func isEqualInConstantTime(_ left: [UInt8], _ right: [UInt8]) -> Bool {
    left.count == right.count && sodium_memcmp(left, right, left.count) == 0
}
