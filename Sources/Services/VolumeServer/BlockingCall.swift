// The system calls that may wait for the disk, and that change nothing that another request could observe.

import Glibc
import SystemIO
import VolumeServerLogic

enum BlockingCall: Sendable {
    case read(Int32, offset: Int, size: Int)
    /// If the sync completes a write, `written` is that write's result.
    case sync(Int32, isDataOnly: Bool, written: Int?)
    /// Syncs and closes the directories.
    case syncDirectories([Int32])

    /// Whether this failure means that data which a program has written may have been dropped.
    func mayHaveLostData(_ failure: SystemError) -> Bool {
        // Some file systems report EINVAL because they can't sync a directory.
        if case .read = self { false } else { failure.code != EINVAL }
    }

    func perform(_ reply: inout FUSEReply) throws(SystemError) {
        switch self {
        case .read(let file, let offset, let size):
            try reply.appendBytes(upTo: size) { space throws(SystemError) in
                // The kernel takes a short reply for the end of the file, so a short read is continued to find any error.
                var count: Int = 0
                while count < size {
                    let more: Int = try succeeding(
                        pread(file, space.characters + count, size - count, offset + count), "pread")
                    guard more > 0 else { break }
                    count += more
                }
                return count
            }
        case .sync(let file, let isDataOnly, let written):
            try succeeding(isDataOnly ? fdatasync(file) : fsync(file), "fsync")
            if let written { reply.appendSize(written) }
        case .syncDirectories(let directories):
            defer { for directory in directories { close(directory) } }
            for directory in directories where fsync(directory) < 0 && errno != EINVAL {
                throw SystemError("fsync")
            }
        }
    }
}
