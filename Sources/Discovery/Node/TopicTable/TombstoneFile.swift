// The file in which the node saves its records of workload instances that have exited. `ExitedInstanceRecord` defines the format.
// Records are appended, and the file is compacted when it has grown too large.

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

    /// Returns the contents of the file that an earlier node process saved, or nil if there is none.
    func readSavedRecords() throws(FileError) -> [UInt8]? {
        try Directory.makePrivate(paths.tombstonesDirectory)
        return try FileBytes.readPrivate(paths.nodeMemoryFile, limit: Limits.nodeMemoryBytesMaximum)
    }

    /// Appends a record, or rewrites the file if it has grown too large or isn't open.
    ///
    /// - Parameter all: returns all current records, including this one, for a rewrite.
    mutating func append(_ record: [UInt8], allRecords all: () -> [UInt8]) throws(FileError) {
        guard descriptor >= 0, byteCount < byteCountMaximum else { return try rewrite(all()) }
        let count = record.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        // Rewrite the file after a partial write, because an incomplete record would corrupt the next one.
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
        // Let the file at least double before the next rewrite, so that the average cost of an append doesn't grow with the
        // number of records.
        byteCountMaximum = 2 * bytes.count + Limits.nodeMemoryBytesAdded
    }
}
