// A file in memory for a program that this process starts. It suits secrets: other users can read a command line, and a file on
// the disk outlasts a killed process.

import CLinuxShims
import Glibc
import SystemIO

/// Each program that is started while this value lives has the file open.
package final class InheritedFile {
    package let descriptor: Int32
    /// The name by which such a program opens it.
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
