// The system calls by which a scan reads directories and attributes.

import CLinuxShims
import Glibc
import HostSupport

extension SnapshotScan {
    static func nanoseconds(_ time: timespec) -> UInt64 {
        min(UInt64(clamping: time.tv_sec), 1 << 33) * 1_000_000_000 + UInt64(time.tv_nsec)
    }

    /// Converts a time to the encoding of `SnapshotIndex.SnapshotInode.modified`, which supports times before 1970.
    static func signedNanoseconds(_ time: timespec) -> UInt64 {
        UInt64(truncatingIfNeeded: max(-(1 << 33), min(time.tv_sec, 1 << 33)) * 1_000_000_000 + time.tv_nsec)
    }

    /// Returns the directory's names sorted by inode. That matches the order of the index's pages and, mostly, the order on disk.
    static func names(in directory: Int32) throws -> [[UInt8]] {
        guard let stream = fdopendir(dup(directory)) else {
            throw CommandError(
                "cannot read a directory in the volume: \(errorText(errno))", fix: "check its disk")
        }
        defer { closedir(stream) }
        var names: [(inode: UInt64, name: [UInt8])] = []
        let offset = MemoryLayout<dirent>.offset(of: \.d_name) ?? 0
        while true {
            errno = 0
            guard let entry = readdir(stream) else { break }
            let start = UnsafeRawPointer(entry) + offset
            let count = strlen(start.assumingMemoryBound(to: CChar.self))
            let name = [UInt8](UnsafeRawBufferPointer(start: start, count: count))
            if count > 2 || name != [46] && name != [46, 46] {
                names.append((UInt64(UnsafeRawPointer(entry).load(as: ino_t.self)), name))
            }
        }
        guard errno == 0 || errno == ENOENT else {
            throw CommandError(
                "cannot read a directory in the volume: \(errorText(errno))", fix: "check its disk")
        }
        return names.sorted { $0.inode < $1.inode }.map { $0.name }
    }

    static func extendedAttributes(of file: Int32) -> [SnapshotIndex.SnapshotInode.Attribute] {
        guard mesh_list_attributes(file, nil, 0) > 0 else { return [] }
        var buffer = [UInt8](repeating: 0, count: 1 << 16)
        let count = max(0, mesh_list_attributes(file, &buffer, buffer.count))
        return buffer[..<count].split(separator: 0).map { Array($0) }.filter(
            SnapshotIndex.SnapshotInode.Attribute.isIncludedInSnapshots
        )
        .compactMap { name in
            let size = mesh_get_attribute(file, name.nulTerminated, &buffer, buffer.count)
            return size < 0
                ? nil : SnapshotIndex.SnapshotInode.Attribute(name: name, value: Array(buffer[..<size]))
        }
    }
}
