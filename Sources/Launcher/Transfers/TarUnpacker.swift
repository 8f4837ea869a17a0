// Reads a tar stream from standard input into a directory of the workload.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct TarUnpacker {
    /// Returns the user and group that should own an entry, or nil if ownership can't be changed.
    typealias Owners = (TarHeader) -> (user: UInt32, group: UInt32)?

    private let root: WorkloadRootDirectory
    private let directory: [UInt8]
    private let owners: Owners
    /// The directories whose modes and times are set last, because the mode could block creating entries, and creating them
    /// changes the times.
    private var directories: [(path: [UInt8], header: TarHeader)] = []

    init(_ root: WorkloadRootDirectory, directory: [UInt8], owners: @escaping Owners) {
        self.root = root
        self.directory = directory
        self.owners = owners
    }

    mutating func unpack() throws(FileTransferError) {
        umask(0o022)
        while let header = try nextHeader() { try extractEntry(header) }
        for (path, header) in directories.reversed() {
            let file: Int32 = try root.open(path, O_RDONLY | O_DIRECTORY)
            defer { close(file) }
            try setAttributes(of: file, path, header)
        }
        // Drain the rest of the stream, so that the writer doesn't hit a closed pipe while writing its padding.
        while FileBytes.read(STDIN_FILENO, upTo: 1 << 16)?.isEmpty == false {}
    }

    // MARK: Reading the stream

    private func read(_ count: Int) throws(FileTransferError) -> [UInt8] {
        guard count > 0 else { return [] }
        guard let bytes = FileBytes.read(STDIN_FILENO, upTo: count), bytes.count == count else {
            throw FileTransferError("unexpected end of tar stream")
        }
        return bytes
    }

    private func nextHeader() throws(FileTransferError) -> TarHeader? {
        func mappingTarError<Value>(_ body: () throws(TarFormatError) -> Value) throws(FileTransferError)
            -> Value
        {
            do throws(TarFormatError) { return try body() } catch { throw FileTransferError(error.reason) }
        }
        var overrides = TarHeader.ExtensionOverrides()
        while true {
            let block: [UInt8] = try read(TarHeader.blockBytes)
            guard var header = try mappingTarError({ () throws(TarFormatError) in try TarHeader(block) })
            else {
                return nil
            }
            guard header.isExtension else {
                header.apply(overrides)
                return header
            }
            guard header.size <= TarHeader.extensionBytesMaximum else {
                throw FileTransferError("a tar header is too long")
            }
            let content: [UInt8] = try read(TarHeader.sizeRoundedToBlocks(header.size))
            try mappingTarError { () throws(TarFormatError) in
                try overrides.applyExtensionHeader(header, content.prefix(header.size))
            }
        }
    }

    // MARK: Entries

    private func components(of name: [UInt8]) throws(FileTransferError) -> [[UInt8]] {
        let parts: [[UInt8]] = name.split(separator: WorkloadRootDirectory.slash).map(Array.init)
        guard !name.contains(0), !parts.contains(Array("..".utf8)) else {
            throw FileTransferError("write", name, "the path is outside the target directory")
        }
        return parts.filter { $0 != Array(".".utf8) }
    }

    /// Opens an entry's parent directory, creating it if the stream didn't include it.
    private func openParent(of parts: [[UInt8]]) throws(FileTransferError) -> Int32 {
        let flags: Int32 = Int32(MESH_PLACE_ONLY) | O_DIRECTORY
        let path: [UInt8] = parts.dropLast().reduce(directory) { WorkloadRootDirectory.joinPath($0, $1) }
        if let parent = try? root.open(path, flags) { return parent }
        var current: [UInt8] = directory
        for part in parts.dropLast() {
            let above: Int32 = try root.open(current, flags)
            mkdirat(above, OSString(part).cString, 0o755)
            close(above)
            current = WorkloadRootDirectory.joinPath(current, part)
        }
        return try root.open(path, flags)
    }

    private mutating func extractEntry(_ header: TarHeader) throws(FileTransferError) {
        let parts: [[UInt8]] = try components(of: header.name)
        guard let last = parts.last else {
            guard header.kind == .directory else {
                throw FileTransferError("a tar entry has no name")
            }
            return
        }
        let path: [UInt8] = parts.reduce(directory) { WorkloadRootDirectory.joinPath($0, $1) }
        guard let kind = header.kind, kind != .device else {
            throw FileTransferError("create", path, "devices and sparse files aren't supported")
        }
        let (parent, name): (Int32, [CChar]) = (try openParent(of: parts), OSString(last).cString)
        defer { close(parent) }
        func checkCreateResult(_ result: Int32) throws(FileTransferError) {
            guard result >= 0 else { throw FileTransferError("create", path) }
        }
        // An existing entry is replaced instead of opened, so that a link with the file's name doesn't redirect its contents.
        // Symlinks in parent directories are still followed, within the workload's root.
        if kind != .directory, unlinkat(parent, name, 0) < 0, errno != ENOENT {
            throw FileTransferError("replace", path)
        }
        switch kind {
        case .directory:
            if mkdirat(parent, name, 0o700) < 0, errno != EEXIST { try checkCreateResult(-1) }
            return directories.append((path, header))
        case .file:
            let file: Int32 = openat(parent, name, O_WRONLY | O_CREAT | O_EXCL, 0o600)
            try checkCreateResult(file)
            defer { close(file) }
            try extractFileContents(file, path, size: header.size)
            return try setAttributes(of: file, path, header)
        case .hardLink:
            let first: [[UInt8]] = try components(of: header.target)
            let other: Int32 = try openParent(of: first)
            defer { close(other) }
            return try checkCreateResult(linkat(other, OSString(first.last ?? []).cString, parent, name, 0))
        case .link: try checkCreateResult(symlinkat(OSString(header.target).cString, parent, name))
        case .pipe, .device: try checkCreateResult(mkfifoat(parent, name, mode_t(header.mode)))
        }
        if let (user, group) = owners(header) { fchownat(parent, name, user, group, AT_SYMLINK_NOFOLLOW) }
    }

    private func extractFileContents(_ file: Int32, _ path: [UInt8], size: Int) throws(FileTransferError) {
        var remaining: Int = size
        while remaining > 0 {
            let bytes: [UInt8] = try read(min(remaining, 1 << 16))
            guard FileBytes.write(bytes, to: file) else { throw FileTransferError("write", path) }
            remaining -= bytes.count
        }
        _ = try read(TarHeader.sizeRoundedToBlocks(size) - size)
    }

    private func setAttributes(of file: Int32, _ path: [UInt8], _ header: TarHeader) throws(FileTransferError)
    {
        // Ignore EINVAL, which means that the ID isn't mapped in the user namespace. The workload's root then owns the file.
        if let (user, group) = owners(header), fchown(file, user, group) < 0, errno != EINVAL {
            throw FileTransferError("set the owner of", path)
        }
        guard fchmod(file, mode_t(header.mode)) == 0 else { throw FileTransferError("set the mode of", path) }
        let time = timespec(tv_sec: header.modified, tv_nsec: 0)
        futimens(file, [time, time])
    }
}
