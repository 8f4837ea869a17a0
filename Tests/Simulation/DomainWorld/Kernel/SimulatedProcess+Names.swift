// System calls that take a path. The simulated disks have directories, regular files, and symbolic links to absolute paths.

import Glibc
import InterceptedCalls

extension SimulatedProcess {
    func answerAboutNames(_ call: InterceptedCall, _ given: CallArguments) throws(Failure) -> Int? {
        switch call {
        case .open: return add(try open(given.text(0), at: AT_FDCWD, flags: given.int(1), mode: given.int(2)))
        case .openat:
            return add(try open(given.text(1), at: given.int(0), flags: given.int(2), mode: given.int(3)))
        case .opendir:
            return try stream(of: try open(given.text(0), at: AT_FDCWD, flags: O_DIRECTORY, mode: 0))
        // `VolumeWriterPause` tests whether the kernel lists the children of processes.
        case .stat where given.text(0).hasPrefix("/proc/self/task/"): return 0
        case .stat, .lstat:
            given.pointer(1)?.pointee = status(of: try find(given.text(0), followsLink: call == .stat))
        case .fstatat:
            let follows: Bool = given.int(3) & AT_SYMLINK_NOFOLLOW == 0
            given.pointer(2)?.pointee = status(
                of: try find(given.text(1), at: given.int(0), followsLink: follows))
        case .access, .lchown: _ = try find(given.text(0))
        case .fchownat: _ = try find(given.text(1), at: given.int(0), followsLink: false)
        case .readlink:
            guard let target = try find(given.text(0), followsLink: false).inode.linkTarget else {
                throw Failure(EINVAL)
            }
            given.buffer(1, count: given[2]).copyBytes(from: target.utf8)
            return target.utf8.count
        case .symlink:
            try insert(
                world.makeInode(S_IFLNK | 0o777, content: Array(given.text(0).utf8)),
                as: try name(given.text(1)))
        case .realpath:
            _ = try find(given.text(0))
            return Int(bitPattern: strdup(resolved(given.text(0))))
        case .statvfs:
            var room = statvfs()
            (room.f_frsize, room.f_blocks) = (4_096, 1 << 24)
            room.f_bavail = hasRoom(on: try find(given.text(0)).disk) ? 1 << 23 : 0
            given.pointer(1)?.pointee = room
        case .mkdir: _ = try create(try name(given.text(0)), mode: S_IFDIR | mode_t(given.int(1)))
        case .mkdirat:
            _ = try create(try name(given.text(1), at: given.int(0)), mode: S_IFDIR | mode_t(given.int(2)))
        case .unlink: try remove(try name(given.text(0)), isDirectory: false)
        case .rmdir: try remove(try name(given.text(0)), isDirectory: true)
        case .unlinkat:
            try remove(
                try name(given.text(1), at: given.int(0)), isDirectory: given.int(2) & AT_REMOVEDIR != 0)
        case .rename: try rename(given.text(0), to: given.text(1))
        case .renameat:
            let target: Name = try name(given.text(3), at: given.int(2))
            try takeDurableStep()
            world.checkReplacement(of: target.inode, by: self)
            _ = try move(try name(given.text(1), at: given.int(0)), to: target)
        case .linkat:
            let (source, target) = (
                try find(given.text(1), at: given.int(0)), try name(given.text(3), at: given.int(2))
            )
            guard source.disk === target.directory.disk else { throw Failure(EXDEV) }
            try insert(source.inode, as: target)
        case .link:
            let (source, target): (DiskPlace, Name) = (try find(given.text(0)), try name(given.text(1)))
            try insert(source.inode, as: target)
        default: return try answerAboutAttributes(call, given)
        }
        return 0
    }

    private func answerAboutAttributes(_ call: InterceptedCall, _ given: CallArguments) throws(Failure)
        -> Int?
    {
        switch call {
        case .chmod:
            let inode: Inode = try find(given.text(0)).inode
            inode.mode = inode.mode & S_IFMT | mode_t(given.int(1))
        case .utimes: try find(given.text(0)).inode.touch(at: world.readWallClock())
        case .utimensat:
            guard let time = given.pointer(2, to: timespec.self)?[1] else { throw Failure(EINVAL) }
            try find(given.text(1)).inode.current.modified = time.tv_sec * 1_000_000_000 + time.tv_nsec
        case .lsetxattr:
            let place: DiskPlace = try find(given.text(0))
            place.disk.setAttribute(
                given.text(1), of: place.inode, to: Array(given.buffer(2, count: given[3])),
                at: world.readWallClock())
        default: return nil
        }
        return 0
    }

    /// A name in a directory, which needn't exist.
    private struct Name {
        let directory: DiskPlace
        let text: String

        var inode: Inode? { directory.inode[text] }
    }

    func find(_ path: String, at descriptor: Int32 = AT_FDCWD, followsLink: Bool = true) throws(Failure)
        -> DiskPlace
    {
        try walk(
            path.utf8.split(separator: UInt8(ascii: "/")), from: path.hasPrefix("/") ? AT_FDCWD : descriptor,
            followsLink: followsLink)
    }

    private func resolved(_ path: String) -> String {
        guard world.scenario.hasBind, path.hasPrefix("/"), path != "/" else { return path }
        return path.split(separator: "/").reduce("") { parent, name in
            (try? find("\(parent)/\(name)", followsLink: false))?.inode.linkTarget ?? "\(parent)/\(name)"
        }
    }

    private func name(_ path: String, at descriptor: Int32 = AT_FDCWD) throws(Failure) -> Name {
        var parts: [Substring.UTF8View] = path.utf8.split(separator: UInt8(ascii: "/"))
        guard let last = parts.popLast() else { throw Failure(EEXIST) }
        let directory: DiskPlace = try walk(parts, from: path.hasPrefix("/") ? AT_FDCWD : descriptor)
        guard directory.inode.isDirectory else { throw Failure(ENOTDIR) }
        return Name(directory: directory, text: String(Substring(last)))
    }

    private func walk(_ parts: [Substring.UTF8View], from descriptor: Int32, followsLink: Bool = true)
        throws(Failure) -> DiskPlace
    {
        guard var place = descriptor == AT_FDCWD ? host.root : try file(descriptor).place else {
            throw Failure(ENOTDIR)
        }
        if descriptor == AT_FDCWD, parts.first?.elementsEqual("proc".utf8) == true, seesProcesses {
            place = DiskPlace(disk: host.processFiles, inode: host.processFiles.root)
        }
        for (index, part) in parts.enumerated() {
            guard place.inode.isDirectory else { throw Failure(ENOTDIR) }
            let text = String(Substring(part))
            guard let next = text == "." ? place.inode : text == ".." ? place.inode.parent : place.inode[text]
            else { throw Failure(ENOENT) }
            place = host.mounted(on: next) ?? DiskPlace(disk: place.disk, inode: next)
            if let target = next.linkTarget, followsLink || index < parts.count - 1 {
                place = try find(target)
            }
        }
        return place
    }

    private func open(_ path: String, at descriptor: Int32, flags: Int32, mode: Int32) throws(Failure)
        -> OpenFile
    {
        if flags & O_CREAT != 0, case let name = try name(path, at: descriptor),
            name.inode == nil || flags & O_EXCL != 0
        {
            return OpenFile(try create(name, mode: S_IFREG | mode_t(mode)))
        }
        let place: DiskPlace = try find(path, at: descriptor)
        guard place.inode.isDirectory || flags & O_DIRECTORY == 0 else { throw Failure(ENOTDIR) }
        if flags & O_TRUNC != 0 { resize(place, to: 0) }
        return OpenFile(place)
    }

    func createSocketFile(at path: String) throws(Failure) -> Inode {
        try create(try name(path), mode: S_IFSOCK | 0o600).inode
    }

    private func create(_ name: Name, mode: mode_t) throws(Failure) -> DiskPlace {
        let inode: Inode = world.makeInode(mode)
        try insert(inode, as: name)
        return DiskPlace(disk: name.directory.disk, inode: inode)
    }

    private func insert(_ inode: Inode, as name: Name) throws(Failure) {
        guard name.inode == nil else { throw Failure(EEXIST) }
        guard hasRoom(on: name.directory.disk) else { throw Failure(ENOSPC) }
        name.directory.disk.apply([(name.directory.inode, name.text, inode)], at: world.readWallClock())
    }

    private func remove(_ name: Name, isDirectory: Bool) throws(Failure) {
        guard let inode = name.inode else { throw Failure(ENOENT) }
        guard inode.isDirectory == isDirectory else { throw Failure(isDirectory ? ENOTDIR : EISDIR) }
        guard inode.current.entries.isEmpty else { throw Failure(ENOTEMPTY) }
        name.directory.disk.apply([(name.directory.inode, name.text, nil)], at: world.readWallClock())
    }

    private func rename(_ path: String, to other: String) throws(Failure) {
        try takeDurableStep()
        world.noteRename(to: other, of: try move(try name(path), to: try name(other)), by: self)
    }

    private func move(_ source: Name, to target: Name) throws(Failure) -> Inode {
        guard let inode = source.inode else { throw Failure(ENOENT) }
        guard source.directory.disk === target.directory.disk else { throw Failure(EXDEV) }
        guard target.inode?.current.entries.isEmpty != false else { throw Failure(ENOTEMPTY) }
        let isDropped: Bool = world.defect == .deletesInPlaceOfSettingAside && target.text.contains("@")
        source.directory.disk.apply(
            [
                (source.directory.inode, source.text, nil),
                (target.directory.inode, target.text, isDropped ? nil : inode),
            ],
            at: world.readWallClock())
        return inode
    }

    func hasRoom(on disk: SimulatedDisk) -> Bool { !world.isFull(host) || !host.isLocal(disk) }

    func status(of place: DiskPlace) -> stat {
        var status = stat()
        let state: Inode.State = place.inode.current
        (status.st_dev, status.st_ino) = (dev_t(place.disk.root.number), ino_t(place.inode.number))
        (status.st_mode, status.st_nlink, status.st_size) = (place.inode.mode, 1, state.content.count)
        status.st_blocks = (state.content.count + 4_095) / 4_096 * 8
        status.st_mtim = timespec(nanoseconds: state.modified)
        status.st_ctim = timespec(nanoseconds: state.changed)
        if world.defect == .missesLastWrite, place.inode.parent?[WriteLog.fileName] === place.inode {
            status.st_size = max(4, status.st_size - 8)
        }
        return status
    }
}
