// System calls on open files and directories.

import Glibc
import InterceptedCalls

/// The object behind a `DIR *`.
final class DirectoryStream {
    let descriptor: Int32
    var rest: [(key: String, value: Inode)]
    let entry: UnsafeMutablePointer<dirent> = .allocate(capacity: 1)

    init(_ descriptor: Int32, of directory: Inode) {
        self.descriptor = descriptor
        rest = directory.current.entries.sorted { $0.key > $1.key } + [("..", directory), (".", directory)]
    }

    deinit { entry.deallocate() }
}

extension SimulatedProcess {
    func answerAboutFiles(_ call: InterceptedCall, _ given: CallArguments) throws(Failure) -> Int? {
        switch call {
        case .close: files[given.int(0)] = nil
        case .dup: return add(try file(given.int(0)))
        case .dup2:
            files[given.int(1)] = try file(given.int(0))
            return Int(given.int(1))
        case .fcntl, .fallocate, .flistxattr: break
        case .ioctl: throw Failure(EOPNOTSUPP)
        case .memfd_create:
            return add(OpenFile(DiskPlace(disk: host.runtime, inode: world.makeInode(S_IFREG))))
        case .fstat: given.pointer(1)?.pointee = status(of: try place(given.int(0)))
        case .fchmod:
            let inode: Inode = try place(given.int(0)).inode
            inode.mode = inode.mode & S_IFMT | mode_t(given.int(1))
        case .futimens:
            guard let time = given.pointer(1, to: timespec.self)?[1] else { throw Failure(EINVAL) }
            try place(given.int(0)).inode.current.modified = time.tv_sec * 1_000_000_000 + time.tv_nsec
        case .ftruncate: resize(try place(given.int(0)), to: given[1])
        case .pread:
            return read(try place(given.int(0)), into: given.buffer(1, count: given[2]), at: given[3])
        case .pwrite:
            return try write(given.buffer(1, count: given[2]), to: try place(given.int(0)), at: given[3])
        case .write where files[given.int(0)] == nil:
            say(String(decoding: given.buffer(1, count: given[2]), as: UTF8.self))
            return given[2]
        case .read, .write:
            let (file, place): (OpenFile, DiskPlace) = (try file(given.int(0)), try place(given.int(0)))
            let bytes: UnsafeMutableRawBufferPointer = given.buffer(1, count: given[2])
            let count: Int =
                call == .read
                ? read(place, into: bytes, at: file.offset) : try write(bytes, to: place, at: file.offset)
            file.offset += count
            return count
        case .lseek:
            // No file has holes, so the search for data ends where it starts.
            if given.int(2) == SEEK_SET { try file(given.int(0)).offset = given[1] }
            return given[1]
        case .fgetxattr:
            guard let value = try place(given.int(0)).inode.current.attributes[given.text(1)] else {
                throw Failure(ENODATA)
            }
            given.buffer(2, count: given[3]).copyBytes(from: value)
            return value.count
        case .fsync, .fdatasync, .syncfs:
            let place: DiskPlace = try place(given.int(0))
            world.noteOverwrite(of: place.inode, by: self)
            try takeDurableStep()
            if world.defect == .ignoresSyncs || world.defect == .ignoresJournalSyncs && call == .fdatasync {
                break
            }
            if call != .syncfs { place.disk.sync(place.inode) } else { place.disk.syncAll() }
        case .flock: try lock(given.int(0), given.int(1))
        default: return try answerAboutStreams(call, given)
        }
        return 0
    }

    private func answerAboutStreams(_ call: InterceptedCall, _ given: CallArguments) throws(Failure) -> Int? {
        switch call {
        case .fdopendir: return try stream(at: given.int(0))
        case .dirfd: return Int(streams[given[0]]?.descriptor ?? -EINVAL)
        case .closedir:
            if let stream = streams.removeValue(forKey: given[0]) { files[stream.descriptor] = nil }
            return 0
        case .readdir:
            guard let stream = streams[given[0]], let (name, inode) = stream.rest.popLast() else { return 0 }
            stream.entry.pointee.d_ino = ino_t(inode.number)
            withUnsafeMutableBytes(of: &stream.entry.pointee.d_name) {
                $0.copyBytes(from: Array(name.utf8) + [0])
            }
            return Int(bitPattern: stream.entry)
        default: return nil
        }
    }

    func stream(of directory: OpenFile) throws(Failure) -> Int { try stream(at: Int32(add(directory))) }

    /// - Returns: a number that stands for the `DIR *`.
    private func stream(at descriptor: Int32) throws(Failure) -> Int {
        streams[Int(descriptor)] = DirectoryStream(descriptor, of: try place(descriptor).inode)
        return Int(descriptor)
    }

    private func place(_ descriptor: Int32) throws(Failure) -> DiskPlace {
        guard let place = try file(descriptor).place else { throw Failure(EINVAL) }
        return place
    }

    private func read(_ place: DiskPlace, into buffer: UnsafeMutableRawBufferPointer, at offset: Int) -> Int {
        let bytes: ArraySlice<UInt8> = place.inode.current.content.dropFirst(offset).prefix(buffer.count)
        bytes.withUnsafeBytes { buffer.copyMemory(from: $0) }
        return bytes.count
    }

    private func write(_ bytes: UnsafeMutableRawBufferPointer, to place: DiskPlace, at offset: Int)
        throws(Failure) -> Int
    {
        let (size, end): (Int, Int) = (place.inode.current.content.count, offset + bytes.count)
        guard end <= (size + 4_095) / 4_096 * 4_096 || hasRoom(on: place.disk) else { throw Failure(ENOSPC) }
        resize(place, to: max(size, end))
        place.inode.current.content.replaceSubrange(offset..<end, with: bytes)
        if origin.kind == .runner { world.observeWrite(of: bytes, on: host) }
        return bytes.count
    }

    func resize(_ place: DiskPlace, to size: Int) {
        let missing: Int = size - place.inode.current.content.count
        if missing < 0 { place.inode.current.content.removeLast(-missing) }
        if missing > 0 { place.inode.current.content += [UInt8](repeating: 0, count: missing) }
        place.inode.touch(at: world.readWallClock())
    }

    /// A shared lock is only ever used as a test, so it isn't kept.
    private func lock(_ descriptor: Int32, _ operation: Int32) throws(Failure) {
        let inode: Inode = try place(descriptor).inode
        weak let file: OpenFile? = try file(descriptor)
        guard operation & LOCK_UN == 0 else {
            if inode.lock === file { inode.lock = nil }
            return
        }
        let isFree: Bool = wait(milliseconds: operation & LOCK_NB == 0 ? -1 : 0) {
            inode.lock == nil || inode.lock === file
        }
        guard isFree, !isKilled else { throw Failure(isKilled ? EIO : EWOULDBLOCK) }
        if operation & LOCK_EX != 0 { inode.lock = file }
    }

    /// Comes before each rename and each sync. The host may lose power here.
    func takeDurableStep() throws(Failure) {
        world.burnFuse(of: host)
        try mayLag(oneIn: 150)
    }
}
