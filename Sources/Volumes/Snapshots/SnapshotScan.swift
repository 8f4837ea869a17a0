// Brings a snapshot up to date with its volumes, and writes only the blocks that differ.
//
// Theory of operation
//
//   A file is read unless its change time is the one of the last pass. That time proves nothing for a file that was
//   changed a moment before it was read, or that a program has mapped for writing: such a file is read again in each pass.
//
//   The volumes belong to a program that runs meanwhile, so every name is opened within its directory and no link is followed.
//   Nothing here is synced: after a boot, or a scan that was killed, the stamps are void and all files are compared.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

final class SnapshotScan {
    /// A pass has run out of time.
    struct Late: Error {}

    private static let chunkBytes = 32 * SnapshotIndex.blockBytes
    private static let pathBytesMaximum = 3_500

    private let directory: String
    private let roots: [SnapshotRoot]
    private var index = SnapshotIndex()
    /// The change time of each node that is known to be up to date, in nanoseconds.
    private var stamps: [UInt64: UInt64] = [:]
    /// Blocks whose hashes are out of date.
    private var unhashed: [UInt64: Set<Int>] = [:]
    private var devices: [dev_t] = []
    private let live = UnsafeMutableRawPointer.allocate(byteCount: chunkBytes, alignment: 4_096)
    private let kept = UnsafeMutableRawPointer.allocate(byteCount: chunkBytes, alignment: 4_096)
    private var uncheckedBytes = 0

    // The entries found by the current pass.
    private var found: [SnapshotIndex.Entry] = []
    private var mapped: Set<UInt64> = []
    private var begun: UInt64 = 0
    private var deadline = Int.max
    private var hasChanged = false

    init(into directory: String, of roots: [SnapshotRoot]) {
        self.directory = directory
        self.roots = roots
        let saved = try? FileContent.read(directory + "/stamps", atMost: HostMessage.bytesMaximum)
        unlink(directory + "/stamps")
        guard let saved, let parts = try? CBOR(canonical: saved).asArray,
            parts.first == SnapshotScan.boot,
            let known = try? SnapshotStore.index(directory + "/index")
        else { return }
        index = known
        for item in parts {
            guard let pair = try? CBORFields(array: item, count: 2) else { continue }
            if let id = pair[0]?.asUnsigned, let stamp = pair[1]?.asUnsigned { stamps[id] = stamp }
        }
    }

    deinit {
        live.deallocate()
        kept.deallocate()
    }

    private static var boot: CBOR {
        .bytes((try? FileContent.read("/proc/sys/kernel/random/boot_id", atMost: 64)) ?? [])
    }

    /// - Parameters:
    ///   - mapped: inode numbers of the files that programs have mapped for writing.
    ///   - deadline: by `monotonicMilliseconds`.
    /// - Returns: whether anything may have changed since the last pass.
    func pass(mapped: Set<UInt64>, until deadline: Int) throws -> Bool {
        self.mapped = mapped
        self.deadline = deadline
        found = []
        hasChanged = false
        begun = UInt64(clamping: WallTime.current().milliseconds) * 1_000_000
        for root in roots {
            // The volume itself may be a link, which its owner has made.
            guard let real = realpath(root.path, nil) else { throw SnapshotScan.vanished(root) }
            defer { free(real) }
            let count = found.count
            let path = Array(String(cString: real).utf8)
            try visit(path, as: Array(root.name.utf8), in: AT_FDCWD, parent: nil, pathBytes: 0)
            guard found.count > count else { throw SnapshotScan.vanished(root) }
        }
        defer { index.entries = found }
        return hasChanged || found != index.entries
    }

    private static func vanished(_ root: SnapshotRoot) -> CommandError {
        CommandError(
            "the volume \(root.name) has no directory or file at \(root.path)",
            fix: "check that its disk is mounted")
    }

    private func visit(_ path: [UInt8], as name: [UInt8], in above: Int32, parent: Int?, pathBytes: Int)
        throws
    {
        guard monotonicMilliseconds() < deadline else { throw Late() }
        guard pathBytes < SnapshotScan.pathBytesMaximum else {
            throw CommandError("a path in the volume is longer than \(pathBytes) bytes", fix: "shorten it")
        }
        var status = stat()
        let text = path.terminated
        guard fstatat(above, text, &status, AT_SYMLINK_NOFOLLOW) == 0 else { return try missed(name) }
        let type = status.st_mode & S_IFMT
        // Sockets and devices are made again by their programs.
        guard type == S_IFREG || type == S_IFDIR || type == S_IFLNK || type == S_IFIFO else { return }
        let id = identity(status)
        let isKnown =
            stamps[id] == SnapshotScan.nanoseconds(status.st_ctim) && !mapped.contains(UInt64(status.st_ino))
        var file: Int32 = -1
        defer { if file >= 0 { close(file) } }
        if type == S_IFDIR || type == S_IFREG && !isKnown {
            file = openat(above, text, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC)
            guard file >= 0, fstat(file, &status) == 0 else { return try missed(name) }
            guard identity(status) == id, status.st_mode & S_IFMT == type else {
                hasChanged = true
                return
            }
        }
        if parent == nil, type == S_IFDIR {
            updateRoot(id, status, file)
        } else if !isKnown {
            var target = [UInt8](repeating: 0, count: type == S_IFLNK ? Int(PATH_MAX) : 0)
            if type == S_IFLNK {
                let count = readlinkat(above, text, &target, target.count)
                guard count > 0 else { return try missed(name) }
                target.removeLast(target.count - count)
            }
            try update(id, status, file, target: target)
        }
        found.append(SnapshotIndex.Entry(parent: parent, name: name, node: id))
        guard type == S_IFDIR else { return }
        let position = found.count - 1
        for child in try SnapshotScan.names(in: file) {
            try visit(child, as: child, in: file, parent: position, pathBytes: pathBytes + child.count + 1)
        }
    }

    /// A file that has just been removed or replaced is a change; any other error ends the pass.
    private func missed(_ name: [UInt8]) throws {
        let code = errno
        hasChanged = true
        guard ![ENOENT, ELOOP, EINVAL, ENXIO].contains(code) else { return }
        throw CommandError(
            "\(String(decoding: name, as: UTF8.self)) in the volume can't be read: \(errorText(code))",
            fix: "check its owner and its disk")
    }

    /// The inode number, so that a renamed file isn't copied again.
    private func identity(_ status: stat) -> UInt64 {
        if !devices.contains(status.st_dev) { devices.append(status.st_dev) }
        return UInt64(status.st_ino) ^ UInt64(devices.firstIndex(of: status.st_dev) ?? 0) << 56
    }

    /// Each new marker changes a root's change time, so a root is judged by its other properties.
    private func updateRoot(_ id: UInt64, _ status: stat, _ file: Int32) {
        let node = SnapshotIndex.Node(
            mode: status.st_mode, user: status.st_uid, group: status.st_gid,
            modified: SnapshotScan.nanoseconds(status.st_mtim),
            attributes: SnapshotScan.attributes(of: file).filter {
                !$0.name.elementsEqual(SnapshotRoot.marker.utf8)
            })
        if index.nodes[id] != node || stamps[id] != node.modified { hasChanged = true }
        index.nodes[id] = node
        stamps[id] = node.modified + 3_000_000_000 < begun ? node.modified : nil
    }

    private func update(_ id: UInt64, _ status: stat, _ file: Int32, target: [UInt8]) throws {
        hasChanged = true
        stamps[id] = nil
        let old = index.nodes[id].flatMap { $0.isFile ? $0 : nil } ?? SnapshotIndex.Node()
        var node = SnapshotIndex.Node(
            mode: status.st_mode, user: status.st_uid, group: status.st_gid,
            modified: SnapshotScan.nanoseconds(status.st_mtim), content: target)
        if file >= 0 { node.attributes = SnapshotScan.attributes(of: file) }
        if node.isFile {
            node.size = Int(status.st_size)
            node.content = old.content
            let whole = min(old.size, node.size) / SnapshotIndex.blockBytes
            if old.size != node.size { unhashed[id, default: []].formUnion(whole..<node.blocks) }
        }
        index.nodes[id] = node
        if node.isFile { try compare(file, size: node.size, with: id) }
        // A write that is under way has set the time already. Some file systems count whole seconds.
        let changed = SnapshotScan.nanoseconds(status.st_ctim)
        let margin: UInt64 = status.st_ctim.tv_nsec == 0 ? 3_000_000_000 : 1_000_000_000
        if changed + margin < begun, !mapped.contains(UInt64(status.st_ino)) { stamps[id] = changed }
    }

    private func compare(_ file: Int32, size: Int, with id: UInt64) throws {
        let path = SnapshotStore.file(id, in: directory)
        let copy = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        defer { if copy >= 0 { close(copy) } }
        guard copy >= 0, ftruncate(copy, size) == 0 else { throw DiskSpace.failure(path) }
        let block = SnapshotIndex.blockBytes
        var offset = 0
        while offset < size {
            guard monotonicMilliseconds() < deadline else { throw Late() }
            offset = min(mesh_next_data(file, offset, size), mesh_next_data(copy, offset, size), size)
            guard offset < size else { return }
            offset -= offset % block
            let wanted = min(SnapshotScan.chunkBytes, size - offset)
            let count = pread(file, live, wanted, offset)
            guard count >= 0, pread(copy, kept, count, offset) == count else {
                throw CommandError(
                    "a file of the volume can't be read: \(errorText(errno))", fix: "check its disk")
            }
            for start in stride(from: 0, to: count, by: block) {
                let length = min(block, count - start)
                guard memcmp(live + start, kept + start, length) != 0 else { continue }
                if uncheckedBytes <= 0 {
                    uncheckedBytes = SnapshotScan.chunkBytes
                    try DiskSpace.need(uncheckedBytes, at: directory)
                }
                uncheckedBytes -= length
                unhashed[id, default: []].insert((offset + start) / block)
                guard pwrite(copy, live + start, length, offset + start) == length else {
                    throw DiskSpace.failure(path)
                }
            }
            offset += wanted
        }
    }

    /// Hashes the blocks that have changed, and writes the index.
    func save() throws {
        let named = Set(index.entries.map(\.node))
        index.nodes = index.nodes.filter { named.contains($0.key) }
        SnapshotStore.sweep(directory) { index.nodes[$0]?.isFile == true }
        for (id, blocks) in unhashed {
            guard var node = index.nodes[id], node.isFile else { continue }
            let count = node.blocks * SnapshotIndex.hashBytes
            node.content =
                node.content.prefix(count) + [UInt8](repeating: 0, count: max(0, count - node.content.count))
            let file = open(SnapshotStore.file(id, in: directory), O_RDONLY | O_CLOEXEC)
            defer { if file >= 0 { close(file) } }
            for block in blocks.sorted() where block < node.blocks {
                let length = node.length(of: block)
                guard pread(file, kept, length, block * SnapshotIndex.blockBytes) == length else {
                    throw CommandError(
                        "the snapshot can't be read: \(errorText(errno))", fix: "check its disk")
                }
                let hash = SnapshotIndex.hash(UnsafeRawBufferPointer(start: kept, count: length))
                node.content.replaceSubrange(block * hash.count..<(block + 1) * hash.count, with: hash)
            }
            index.nodes[id] = node
        }
        unhashed = [:]
        let pairs: [CBOR] = stamps.filter { named.contains($0.key) }.map {
            .array([.unsigned($0.key), .unsigned($0.value)])
        }
        for (name, bytes) in [
            ("index", index.encoded()), ("stamps", CBOR.array([SnapshotScan.boot] + pairs).encoded()),
        ] {
            do { try FileBytes.overwrite("\(directory)/\(name)", with: bytes) } catch {
                throw DiskSpace.failure(directory, code: error.code)
            }
        }
    }

    // MARK: The system

    private static func nanoseconds(_ time: timespec) -> UInt64 {
        min(UInt64(clamping: time.tv_sec), 1 << 33) * 1_000_000_000 + UInt64(time.tv_nsec)
    }

    static func names(in directory: Int32) throws -> [[UInt8]] {
        guard let stream = fdopendir(dup(directory)) else {
            throw CommandError(
                "a directory of the volume can't be read: \(errorText(errno))", fix: "check its disk")
        }
        defer { closedir(stream) }
        var names: [[UInt8]] = []
        let offset = MemoryLayout<dirent>.offset(of: \.d_name) ?? 0
        while true {
            errno = 0
            guard let entry = readdir(stream) else { break }
            let start = UnsafeRawPointer(entry) + offset
            let count = strlen(start.assumingMemoryBound(to: CChar.self))
            let name = [UInt8](UnsafeRawBufferPointer(start: start, count: count))
            if name != [46], name != [46, 46] { names.append(name) }
        }
        guard errno == 0 || errno == ENOENT else {
            throw CommandError(
                "a directory of the volume can't be read: \(errorText(errno))", fix: "check its disk")
        }
        return names
    }

    private static func attributes(of file: Int32) -> [SnapshotIndex.Node.Attribute] {
        guard mesh_list_attributes(file, nil, 0) > 0 else { return [] }
        var buffer = [UInt8](repeating: 0, count: 1 << 16)
        let count = max(0, mesh_list_attributes(file, &buffer, buffer.count))
        return buffer[..<count].split(separator: 0).map { Array($0) }.filter(
            SnapshotIndex.Node.Attribute.isCopied
        )
        .compactMap { name in
            let size = mesh_get_attribute(file, name.terminated, &buffer, buffer.count)
            return size < 0 ? nil : SnapshotIndex.Node.Attribute(name: name, value: Array(buffer[..<size]))
        }
    }
}
