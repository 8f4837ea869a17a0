// The ends of instances on the disk (SavedMemory has the format). One is added at a time, whatever was before.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct TombstoneFile {
    private let paths: MeshPaths
    private var descriptor: Int32 = -1
    private var byteCount = 0
    private var byteCountMaximum = 0

    init(paths: MeshPaths) { self.paths = paths }

    /// The file that an earlier node has left; nil if there is none.
    func read() throws(FileError) -> [UInt8]? {
        try Directory.makePrivate(paths.tombstonesDirectory)
        return try FileBytes.readPrivate(paths.nodeMemoryFile, limit: Limits.nodeMemoryBytesMaximum)
    }

    /// - Parameter all: what is to be known now, this included, for a file that is begun again.
    mutating func append(_ record: [UInt8], all: () -> [UInt8]) throws(FileError) {
        guard descriptor >= 0, byteCount < byteCountMaximum else { return try rewrite(all()) }
        let count = record.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        // A record that is only half there would spoil the next one.
        guard count == record.count else { return try rewrite(all()) }
        byteCount += count
    }

    private mutating func rewrite(_ bytes: [UInt8]) throws(FileError) {
        if descriptor >= 0 { close(descriptor) }
        descriptor = -1
        try Directory.makePrivate(paths.tombstonesDirectory)
        try FileBytes.replace(paths.nodeMemoryFile, with: bytes, isDurable: false)
        descriptor = open(paths.nodeMemoryFile, O_WRONLY | O_APPEND | O_CLOEXEC | O_NOFOLLOW)
        byteCount = bytes.count
        // So each byte is written twice on average, however many there are.
        byteCountMaximum = 2 * bytes.count + Limits.nodeMemoryBytesAdded
    }
}
