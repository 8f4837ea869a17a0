// Decodes the bytes that one read of /dev/fuse returns. Integers have the machine's byte order.

package enum FUSELimits {
    /// The largest amount of file data in one request or reply.
    package static let transferBytes: Int = 256 << 10
    /// The size of a buffer that holds any request or reply.
    package static let messageBytes: Int = transferBytes + 4_096
}

extension FUSERequest {
    /// Returns nil if the header is invalid, in which case no reply can be addressed.
    package init?(decoding bytes: UnsafeRawBufferPointer) {
        encoded = bytes
        var reader = FUSEReader(rest: bytes[...])
        do throws(FUSEReader.Malformed) {
            guard try reader.uint32() == bytes.count else { return nil }
            let code: UInt32 = try reader.uint32()
            (id, node) = (try reader.uint64(), try reader.uint64())
            caller = FUSECaller(
                user: try reader.uint32(), group: try reader.uint32(), thread: try reader.uint32())
            try reader.skip(4)
            if let opcode = FUSEOpcode(rawValue: code) {
                operation = (try? reader.operation(opcode, on: node)) ?? .malformed
            } else {
                operation = .unsupported
            }
        } catch { return nil }
    }
}

private enum FUSEOpcode: UInt32 {
    case lookup = 1
    case forget, getattr, setattr, readlink, symlink
    case mknod = 8
    case mkdir, unlink, rmdir, rename, link, open, read, write, statfs, release
    case fsync = 20
    case setxattr, getxattr, listxattr, removexattr
    case initialize = 26
    case opendir, readdir, releasedir, fsyncdir
    case create = 35
    case batchForget = 42
    case fallocate
    case rename2 = 45
    case lseek
    case tmpfile = 51
    case statx
}

private struct FUSEReader {
    struct Malformed: Error {}

    var rest: Slice<UnsafeRawBufferPointer>

    mutating func operation(_ opcode: FUSEOpcode, on node: FUSENodeID) throws(Malformed) -> FUSEOperation {
        switch opcode {
        case .initialize:
            let major: UInt32 = try uint32()
            try skip(4)
            return .initialize(
                FUSEKernelOffer(
                    major: major, readAheadBytes: try uint32(), features: FUSEFeatures(rawValue: try uint32())
                ))
        case .lookup: return .lookUp(try entryName())
        case .forget: return .forget([(node, try uint64())])
        case .batchForget: return try forgottenNodes()
        case .getattr, .statx: return .getStatus(isExtended: opcode == .statx)
        case .setattr: return .setStatus(try statusChange())
        case .statfs: return .getFileSystemStatus
        case .symlink, .mknod, .mkdir, .create, .tmpfile: return try creation(opcode)
        case .link: return .link(try uint64(), as: try entryName())
        case .unlink, .rmdir: return .remove(try entryName(), isDirectory: opcode == .rmdir)
        case .rename, .rename2:
            let directory: FUSENodeID = try uint64()
            let flags: UInt32 = opcode == .rename2 ? try uint32() : 0
            if opcode == .rename2 { try skip(4) }
            return .rename(try entryName(), toDirectory: directory, as: try entryName(), flags: flags)
        case .readlink: return .readLink
        case .open, .opendir: return .open(try access(), isDirectory: opcode == .opendir)
        case .getxattr, .listxattr:
            let size: Int = try transferSize()
            try skip(4)
            return opcode == .listxattr ? .listAttributes(size: size) : .getAttribute(try name(), size: size)
        case .setxattr:
            let (size, flags, extendedFlags) = (try transferSize(), try int32(), try uint32())
            try skip(4)
            return .setAttribute(
                try name(), value: Array(try bytes(size)), flags: flags,
                clearsSetGroupID: extendedFlags & 1 != 0)
        case .removexattr: return .removeAttribute(try name())
        case .release, .releasedir, .read, .readdir, .write, .fallocate, .lseek, .fsync, .fsyncdir:
            // The server has one descriptor for each open file, so it ignores the file handle.
            try skip(8)
            return try operationOnOpenFile(opcode)
        }
    }

    private mutating func operationOnOpenFile(_ opcode: FUSEOpcode) throws(Malformed) -> FUSEOperation {
        switch opcode {
        case .read: return .read(offset: try offset(), size: try transferSize())
        case .readdir: return .readDirectory(offset: try offset(), size: try transferSize())
        case .write:
            let (offset, size, flags) = (try offset(), try transferSize(), try uint32())
            try skip(8)
            let openFlags: Int32 = try int32()
            try skip(4)
            guard offset <= .max - size else { throw Malformed() }
            return .write(
                FUSEWrite(
                    offset: offset, bytes: try bytes(size), openFlags: openFlags,
                    isFromMapping: flags & 1 != 0))
        case .fallocate: return .allocate(offset: try offset(), length: try offset(), mode: try int32())
        case .lseek: return .seek(offset: try integer(), findsHole: try uint32() == 4)
        case .fsync, .fsyncdir: return .sync(isDataOnly: try uint32() & 1 != 0)
        default: return .release(try access())
        }
    }

    private mutating func creation(_ opcode: FUSEOpcode) throws(Malformed) -> FUSEOperation {
        switch opcode {
        case .symlink: return .create(try entryName(), FUSECreation(kind: .symbolicLink(target: try name())))
        case .mknod:
            let (mode, device, umask) = (try uint32(), try uint32(), try uint32())
            try skip(4)
            return .create(
                try entryName(), FUSECreation(kind: .special(device: device), mode: mode, umask: umask))
        case .mkdir:
            let creation = FUSECreation(kind: .directory, mode: try uint32(), umask: try uint32())
            return .create(try entryName(), creation)
        default:
            let (access, mode, umask) = (try access(), try uint32(), try uint32())
            try skip(4)
            return opcode == .tmpfile
                ? .create([0], FUSECreation(kind: .unnamedFile(access), mode: mode, umask: umask))
                : .create(try entryName(), FUSECreation(kind: .openFile(access), mode: mode, umask: umask))
        }
    }

    private mutating func forgottenNodes() throws(Malformed) -> FUSEOperation {
        let count: UInt32 = try uint32()
        try skip(4)
        var nodes: [(node: FUSENodeID, references: UInt64)] = []
        for _ in 0..<count { nodes.append((try uint64(), try uint64())) }
        return .forget(nodes)
    }

    private mutating func statusChange() throws(Malformed) -> FUSEStatusChange {
        let valid: UInt32 = try uint32()
        func has(_ bit: UInt32) -> Bool { valid & 1 << bit != 0 }
        try skip(12)
        let size: Int = try offset()
        try skip(8)
        let seconds: (accessed: Int, modified: Int) = (try integer(), try integer())
        try skip(8)
        let accessed = FUSETime(seconds: seconds.accessed, nanoseconds: Int(try uint32()))
        let modified = FUSETime(seconds: seconds.modified, nanoseconds: Int(try uint32()))
        try skip(4)
        let mode: UInt32 = try uint32()
        try skip(4)
        let (user, group) = (try uint32(), try uint32())
        return FUSEStatusChange(
            mode: has(0) ? mode : nil, user: has(1) ? user : nil, group: has(2) ? group : nil,
            size: has(3) ? size : nil, accessed: has(7) ? .now : has(4) ? .to(accessed) : nil,
            modified: has(8) ? .now : has(5) ? .to(modified) : nil, clearsSetIDBits: has(11))
    }

    // MARK: Fields

    mutating func skip(_ count: Int) throws(Malformed) { _ = try bytes(count) }
    mutating func uint32() throws(Malformed) -> UInt32 { try integer() }
    mutating func uint64() throws(Malformed) -> UInt64 { try integer() }
    private mutating func int32() throws(Malformed) -> Int32 { try integer() }

    private mutating func integer<Value: FixedWidthInteger & BitwiseCopyable>() throws(Malformed) -> Value {
        try bytes(MemoryLayout<Value>.size).loadUnaligned(as: Value.self)
    }

    private mutating func bytes(_ count: Int) throws(Malformed) -> UnsafeRawBufferPointer {
        guard count <= rest.count else { throw Malformed() }
        defer { rest = rest.dropFirst(count) }
        return UnsafeRawBufferPointer(rebasing: rest.prefix(count))
    }

    private mutating func offset() throws(Malformed) -> Int {
        let value: Int = try integer()
        guard value >= 0 else { throw Malformed() }
        return value
    }

    private mutating func transferSize() throws(Malformed) -> Int {
        let value = Int(try uint32())
        guard value <= FUSELimits.transferBytes else { throw Malformed() }
        return value
    }

    /// Reads the flags of open(2). The access mode 3 permits neither reading nor writing.
    private mutating func access() throws(Malformed) -> FUSEAccess {
        switch try uint32() & 3 {
        case 1: .write
        case 2: .readWrite
        default: .read
        }
    }

    private mutating func name() throws(Malformed) -> FUSEName {
        guard let end = rest.firstIndex(of: 0), end > rest.startIndex else { throw Malformed() }
        return try bytes(end - rest.startIndex + 1).map { CChar(truncatingIfNeeded: $0) }
    }

    /// Reads a name that can't lead out of its directory.
    private mutating func entryName() throws(Malformed) -> FUSEName {
        let name: FUSEName = try name()
        let (dot, slash): (CChar, CChar) = (46, 47)
        guard !name.contains(slash), name.count > 3 || !name.dropLast().allSatisfy({ $0 == dot }) else {
            throw Malformed()
        }
        return name
    }
}
