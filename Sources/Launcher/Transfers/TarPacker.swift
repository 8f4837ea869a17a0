// Writes a file or a tree of the workload to standard output, as a tar stream.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct TarPacker {
    private let root: WorkloadRootDirectory
    private let directory: [UInt8]
    /// The first archived name of each hard-linked file, keyed by device and inode.
    private var firstNames: [[UInt64]: [UInt8]] = [:]
    private var isComplete: Bool = true

    init(_ root: WorkloadRootDirectory, directory: [UInt8]) {
        self.root = root
        self.directory = directory
    }

    /// Writes `name` and everything under it to the stream. Returns false if any entry was skipped because of an error.
    mutating func writeArchive(of name: [UInt8], followsLink: Bool) throws(FileTransferError) -> Bool {
        var pending: [[UInt8]] = try writeEntry(name, flags: followsLink ? 0 : O_NOFOLLOW).reversed()
        while let next = pending.popLast() {
            do throws(FileTransferError) {
                pending += try writeEntry(next, flags: O_NOFOLLOW).reversed()
            } catch {
                error.printToStandardError()
                isComplete = false
            }
        }
        write(TarHeader.end)
        return isComplete
    }

    /// Writes the tar entry for `name`. Returns the paths of its children if it is a directory.
    private mutating func writeEntry(_ name: [UInt8], flags: Int32) throws(FileTransferError) -> [[UInt8]] {
        let path: [UInt8] = WorkloadRootDirectory.joinPath(directory, name)
        let place: Int32 = try root.open(path, Int32(MESH_PLACE_ONLY) | flags)
        defer { close(place) }
        var status = stat()
        guard fstat(place, &status) == 0 else { throw FileTransferError("examine", path) }
        func header(_ type: Unicode.Scalar, target: [UInt8] = [], size: Int = 0) -> [UInt8] {
            var header = TarHeader(type: type, name: Array("./".utf8) + name, size: size)
            (header.mode, header.target) = (Int(status.st_mode & 0o7777), target)
            (header.owner, header.group, header.modified) = (
                status.st_uid, status.st_gid, status.st_mtim.tv_sec
            )
            header.setDevice(UInt64(status.st_rdev))
            return header.encoded()
        }
        switch status.st_mode & S_IFMT {
        case S_IFDIR:
            let names: [[UInt8]] = try sortedEntryNames(inDirectory: path, flags: flags)
            write(header("5"))
            return names.map { WorkloadRootDirectory.joinPath(name, $0) }
        case S_IFLNK:
            var target = [CChar](repeating: 0, count: Int(PATH_MAX))
            let count: Int = readlinkat(place, "", &target, target.count)
            guard count >= 0 else { throw FileTransferError("read the link", path) }
            write(header("2", target: target[..<count].map { UInt8(truncatingIfNeeded: $0) }))
        case S_IFREG:
            let identity: [UInt64] = [UInt64(status.st_dev), UInt64(status.st_ino)]
            if let first = firstNames[identity] {
                write(header("1", target: first))
                break
            }
            let file: Int32 = try root.open(path, O_RDONLY | O_NONBLOCK | flags)
            defer { close(file) }
            if status.st_nlink > 1 { firstNames[identity] = Array("./".utf8) + name }
            write(header("0", size: status.st_size))
            try writeFileContents(file, path, size: status.st_size)
        case S_IFCHR: write(header("3"))
        case S_IFBLK: write(header("4"))
        case S_IFIFO: write(header("6"))
        default: break
        }
        return []
    }

    private func sortedEntryNames(inDirectory path: [UInt8], flags: Int32) throws(FileTransferError)
        -> [[UInt8]]
    {
        guard let listing = fdopendir(try root.open(path, O_RDONLY | O_DIRECTORY | flags)) else {
            throw FileTransferError("list", path)
        }
        defer { closedir(listing) }
        var names: [[UInt8]] = []
        while true {
            errno = 0
            guard let entry = readdir(listing) else { break }
            let start = UnsafeRawPointer(entry) + (MemoryLayout<dirent>.offset(of: \.d_name) ?? 0)
            let count: Int = strlen(start.assumingMemoryBound(to: CChar.self))
            let name: [UInt8] = Array(UnsafeRawBufferPointer(start: start, count: count))
            if !name.elementsEqual(".".utf8), !name.elementsEqual("..".utf8) { names.append(name) }
        }
        guard errno == 0 else { throw FileTransferError("list", path) }
        return names.sorted { $0.lexicographicallyPrecedes($1) }
    }

    /// Copies a file's contents to the stream. Any unreadable part is replaced with zeros, because the header has already stated
    /// the size.
    private func writeFileContents(_ file: Int32, _ path: [UInt8], size: Int) throws(FileTransferError) {
        var (remaining, failure): (Int, FileTransferError?) = (size, nil)
        while remaining > 0 {
            let wanted: Int = min(remaining, 1 << 16)
            var bytes: [UInt8] = failure == nil ? FileBytes.read(file, upTo: wanted) ?? [] : []
            if bytes.isEmpty {
                failure =
                    failure ?? FileTransferError("read all of", path, "the file shrank or is unreadable")
                bytes = [UInt8](repeating: 0, count: wanted)
            }
            write(bytes)
            remaining -= bytes.count
        }
        write([UInt8](repeating: 0, count: TarHeader.sizeRoundedToBlocks(size) - size))
        if let failure { throw failure }
    }

    private func write(_ bytes: [UInt8]) {
        guard FileBytes.write(bytes, to: STDOUT_FILENO) else { _exit(1) }
    }
}
