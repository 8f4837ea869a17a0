import CLinuxShims
import Glibc
import Primitives

enum FileDescriptorCleanup {
    /// Closes all descriptors above the standard streams, except those in `kept`.
    static func closeAll(but kept: [Int32]) {
        var first: UInt32 = 3
        for descriptor in kept.sorted() where descriptor >= 3 {
            let number = UInt32(descriptor)
            if number > first { _ = mesh_close_range(first, number - 1) }
            first = number + 1
        }
        _ = mesh_close_range(first, .max)
    }

    /// Opens /dev/null on any standard stream that the parent process left closed, so that no other file gets its number.
    static func ensureStandardStreams() {
        for stream: Int32 in 0...2 where fcntl(stream, F_GETFD) < 0 {
            // open returns the lowest free descriptor, which is this stream's.
            _ = open("/dev/null", O_RDWR)
        }
    }

    static func makeNonBlocking(_ descriptor: Int32) {
        _ = fcntl(descriptor, F_SETFL, fcntl(descriptor, F_GETFL) | O_NONBLOCK)
    }
}
