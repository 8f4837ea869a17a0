// Passes data to a child program through an in-memory file. This is safe for secrets: other users could read a command line, and
// a file on disk would outlive a killed process.

import CLinuxShims
import Glibc
import SystemIO

/// An in-memory file that programs started while this object exists inherit, unless their descriptors are closed first.
package final class InheritedMemoryFile {
    package let descriptor: Int32
    /// The path by which a child program opens the file.
    package var path: String { "/proc/self/fd/\(descriptor)" }

    package init(_ bytes: [UInt8]) throws(CommandError) {
        descriptor = mesh_memory_file("inherited")
        guard descriptor >= 0, FileBytes.write(bytes, to: descriptor), fcntl(descriptor, F_SETFD, 0) == 0
        else {
            throw CommandError(
                "cannot create an in-memory file of \(bytes.count) bytes: \(errorText(errno))",
                fix: "see mesh check for this host's limits")
        }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }
}
