// Writes a user's edits into a volume on its home host, using the image's user ids. The service may be running meanwhile.

import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeEditWriter {
    private let root: ParentRelativeFileLocation
    /// The directory that keeps the former versions of replaced and removed files.
    private let aside: String
    /// The paths that running programs have mounted. Those programs wouldn't see a replacement file of the same name.
    private let mounts: Set<String>

    /// Applies the encoded `BindMountEditSet` to `volume` in a worker process, and returns the encoded `FileEditsResponse`.
    package static func applyEditsInWorker(_ bytes: [UInt8], on volume: ManagedVolume, _ paths: MeshPaths)
        throws -> [UInt8]
    {
        let records = VolumeLineageStore(paths: paths)
        return try records.withLock(volume.qualifiedName) {
            guard let record = records.record(of: volume.qualifiedName), record.hold == nil,
                FileStatus(volume.directory) != nil
            else {
                throw CommandError(
                    "cannot apply your edits: the volume \(volume.qualifiedName) is missing or blocked on its host",
                    fix: "see mesh ps")
            }
            var edits = try BindMountEditSet(canonical: bytes)
            edits.filesInUse = FilesInUse(of: volume, paths)
            let worker = try SnapshotWorker(["edit", volume.directory, volume.editedFilesArchivePath])
            try worker.stream.send(edits.encoded())
            switch try HostMessage(canonical: worker.stream.receive(atMost: HostMessage.bytesMaximum)) {
            case .bytes(let review): return review
            case .refused(let what, let fix): throw CommandError(what, fix: fix)
            default: throw HostMessage.unexpected
            }
        }
    }

    /// The entry point of the worker process that `SnapshotWorker` starts to apply edits.
    static func runEditWorkerProcess(_ directory: String, setAsideDirectory aside: String) throws {
        let stream = FramedStream(descriptor: STDIN_FILENO)
        let answer: HostMessage
        do {
            let edits = try BindMountEditSet(canonical: stream.receive(atMost: HostMessage.bytesMaximum))
            answer = .bytes(try apply(edits, to: directory, setAsideDirectory: aside).encoded())
        } catch { answer = .refused(what: CommandError(error).what, fix: CommandError(error).fix) }
        try stream.send(answer.encoded())
    }

    static func apply(_ edits: BindMountEditSet, to directory: String, setAsideDirectory aside: String) throws
        -> FileEditsResponse
    {
        guard let root = ParentRelativeFileLocation(root: directory) else {
            throw DiskSpace.writeError(directory)
        }
        let review: FileEditsResponse = reviewEdits(edits, in: root)
        if !edits.readsReview, let path = (review.databases + review.openFiles).first {
            throw CommandError(
                "replacing \(path) would lose the service's writes", fix: "upgrade this host for details")
        }
        guard !review.isBlocked, !edits.isTrial else { return review }
        let writer = VolumeEditWriter(root: root, aside: aside, mounts: edits.filesInUse.mounts.union([""]))
        for edit in edits.edits { try writer.write(edit) }
        return review
    }

    private static func reviewEdits(_ edits: BindMountEditSet, in root: ParentRelativeFileLocation)
        -> FileEditsResponse
    {
        var (review, databases) = (FileEditsResponse(), DatabaseFileDetector(in: root))
        let new = Set(edits.edits.filter { $0.after?.kind == .directory }.map(\.path))
        let removed = Set(edits.edits.filter { $0.after == nil }.map(\.path))
        for edit in edits.edits {
            guard let place = root.descendant(edit.path) else {
                // The path doesn't resolve, as when the service has removed or replaced one of the file's parent directories.
                let parent = String(edit.path[..<(edit.path.lastIndex(of: "/") ?? edit.path.startIndex)])
                guard edit.after != nil else { continue }
                if databases.belongsToDatabase(edit.path) {
                    review.databases.append(edit.path)
                } else if !new.contains(parent) {
                    review.conflicts.append(edit.path)
                }
                continue
            }
            let current: FileFingerprint? = edit.currentState(at: place)
            if current.map({ edit.after?.hasSameContent(as: $0) == true }) ?? (edit.after == nil) {
                review.unchanged.append(edit.path)
            } else if databases.belongsToDatabase(edit.path) {
                review.databases.append(edit.path)
            } else if editAffectsOpenFileOrMountPoint(edit, current, at: place, edits.filesInUse) {
                review.openFiles.append(edit.path)
                review.times[edit.path] = current?.modified
            } else if edits.isConflict(edit, with: current)
                || edit.after != nil && current?.kind == .directory
                    && directoryHasRemainingEntries(place, at: edit.path, excluding: removed)
            {
                review.conflicts.append(edit.path)
                review.times[edit.path] = current?.modified
            }
        }
        return review
    }

    /// Returns whether the edit would change an open file, or remove a mount point or change its type. A mounted file may be
    /// overwritten in place.
    private static func editAffectsOpenFileOrMountPoint(
        _ edit: BindMountEditSet.Edit, _ current: FileFingerprint?, at place: ParentRelativeFileLocation,
        _ files: FilesInUse
    ) -> Bool {
        if !edit.path.isEmpty, files.mounts.contains(edit.path), current?.kind != edit.after?.kind {
            return true
        }
        return current?.kind == .file && place.inode.map { files.inodes?.contains($0) ?? true } == true
    }

    /// Returns whether the directory still has entries after the `removed` paths are deleted, so that a file can't replace it.
    private static func directoryHasRemainingEntries(
        _ place: ParentRelativeFileLocation, at path: String, excluding removed: Set<String>
    )
        -> Bool
    {
        guard let directory = place.parent.openChild(place.name),
            let names = try? SnapshotScan.names(in: directory.descriptor)
        else { return true }
        return names.map { String(decoding: $0, as: UTF8.self) }.contains { name in
            let inner: String = "\(path)/\(name)"
            return !removed.contains(inner)
                || FileFingerprint(name, in: directory, hashes: false)?.kind == .directory
                    && place.descendant(name).map {
                        directoryHasRemainingEntries($0, at: inner, excluding: removed)
                    } != false
        }
    }

    private func write(_ edit: BindMountEditSet.Edit) throws {
        func check(_ result: Int32) throws {
            guard result < 0 else { return }
            throw CommandError(
                "cannot write \(edit.path.isEmpty ? root.name : edit.path): \(errorText(errno))",
                fix: "check the volume's disk")
        }
        guard let place = root.descendant(edit.path) else { return try check(edit.after == nil ? 0 : -1) }
        let (parent, name): (Int32, String) = (place.parent.descriptor, place.name)
        let current: FileFingerprint? = edit.currentState(at: place)
        if let current, current.kind != edit.after?.kind {
            guard !edit.path.isEmpty else { return }
            // Ignore a failure to remove a directory. The directory may still contain the service's files, and then stays in place.
            if current.kind == .directory {
                unlinkat(parent, name, AT_REMOVEDIR)
            } else {
                try preserveCurrentVersion(of: edit.path, at: place, state: current)
                try check(unlinkat(parent, name, 0))
            }
        }
        if let after = edit.after {
            if after.kind == .directory {
                if current?.kind != .directory { try check(mkdirat(parent, name, 0o700)) }
            } else if current?.hasSameContent(as: after) != true {
                if let current, current.kind == after.kind {
                    try preserveCurrentVersion(of: edit.path, at: place, state: current)
                }
                try replaceFile(
                    place, with: edit.content, after, isMounted: mounts.contains(edit.path), check)
            }
            if after.kind != .link, let file = place.parent.openChild(name) {
                try check(fchmod(file.descriptor, after.permissions))
                try check(fsync(file.descriptor))
            }
        }
        try check(fsync(parent))
    }

    /// Writes a file or symbolic link, normally through a temporary file.
    ///
    /// - Parameter isMounted: whether the file is a mount point, and so is overwritten in place.
    private func replaceFile(
        _ place: ParentRelativeFileLocation, with content: [UInt8], _ state: FileFingerprint, isMounted: Bool,
        _ check: (Int32) throws -> Void
    ) throws {
        let parent: Int32 = place.parent.descriptor
        let draft: String = isMounted ? place.name : ".mesh-edit"
        if !isMounted { unlinkat(parent, draft, 0) }
        // Remove the temporary file, so that a failed write leaves nothing among the service's files.
        defer { if !isMounted { unlinkat(parent, draft, 0) } }
        if state.kind == .link {
            try check(symlinkat(content.nulTerminated, parent, draft))
        } else {
            let flags: Int32 = O_WRONLY | O_NOFOLLOW | O_CLOEXEC | (isMounted ? 0 : O_CREAT | O_EXCL)
            let file: Int32 = openat(parent, draft, flags, state.permissions)
            try check(file)
            defer { close(file) }
            if isMounted { try check(VolumeEditWriter.preallocateFileSpace(content.count, in: file)) }
            try check(FileBytes.write(content, to: file) ? fchmod(file, state.permissions) : -1)
            if isMounted { try check(ftruncate(file, content.count)) }
            let time = timespec(
                tv_sec: state.modified / 1_000_000_000, tv_nsec: max(0, state.modified % 1_000_000_000))
            try check(futimens(file, [time, time]))
            try check(fsync(file))
        }
        var former = stat()
        if fstatat(parent, place.name, &former, AT_SYMLINK_NOFOLLOW) == 0 {
            try check(fchownat(parent, draft, former.st_uid, former.st_gid, AT_SYMLINK_NOFOLLOW))
        }
        try check(renameat(parent, draft, parent, place.name))
    }

    /// Allocates a file's space before it is overwritten, so that a full disk leaves its content intact.
    ///
    /// - Returns: 0, or -1 with `errno` set.
    private static func preallocateFileSpace(_ bytes: Int, in file: Int32) -> Int32 {
        var status = stat()
        guard fstat(file, &status) == 0 else { return -1 }
        guard bytes > status.st_size,
            case let code = posix_fallocate(file, status.st_size, bytes - status.st_size), code != 0
        else { return 0 }
        _ = ftruncate(file, status.st_size)
        errno = code
        return -1
    }

    /// Preserves a file's current version in the directory `aside`. Prefers a hard link to a copy, because a link also captures
    /// the writes of a program that opened the file after the edits were reviewed.
    private func preserveCurrentVersion(
        of path: String, at place: ParentRelativeFileLocation, state: FileFingerprint
    ) throws {
        var target: String = FilePath.directory(of: aside)
        for name in aside.split(separator: "/").suffix(1) + path.split(separator: "/") {
            guard
                mkdir(target, 0o755) == 0 && DurableFileOperations.syncDirectoryEntry(target)
                    || errno == EEXIST,
                FileStatus(target, followsLink: false)?.isDirectory == true
            else { throw DiskSpace.writeError(target) }
            target += "/" + name
        }
        // Copy the file if it will be overwritten in place, or if linking fails because a user's directory is on another disk.
        if mounts.contains(path) || linkat(place.parent.descriptor, place.name, AT_FDCWD, target, 0) != 0 {
            try copyFileOrSymlink(at: place, state: state, to: target)
        }
        guard DurableFileOperations.syncDirectoryEntry(target) else { throw DiskSpace.writeError(target) }
    }

    private func copyFileOrSymlink(
        at place: ParentRelativeFileLocation, state: FileFingerprint, to target: String
    ) throws {
        if state.kind == .link {
            guard let content = state.readContent(place.name, in: place.parent),
                symlink(content.nulTerminated, target) == 0
            else { throw DiskSpace.writeError(target) }
            return
        }
        guard let source = place.parent.openChild(place.name) else { throw DiskSpace.writeError(target) }
        let copy = try OpenSnapshotFile(target, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW)
        let step: Int = 1 << 20
        for offset in stride(from: 0, to: state.size, by: step) {
            try copy.write(try source.read(min(step, state.size - offset), at: offset), at: offset)
        }
        guard fsync(copy.descriptor) == 0 else { throw DiskSpace.writeError(target) }
    }
}

extension BindMountEditSet.Edit {
    /// Returns the fingerprint of the file as it is in the volume. If `before` or `after` has a hash, the size limit for hashing
    /// is raised to that version's size, up to `Limits.editedBytesMaximum`, so that the hashes can be compared.
    fileprivate func currentState(at place: ParentRelativeFileLocation) -> FileFingerprint? {
        let hashed: [Int] = [before, after].compactMap { $0 }.filter { !$0.hash.isEmpty }.map(\.size)
        let limit: Int = max(
            FileFingerprint.hashedBytesMaximum, min(hashed.max() ?? 0, Limits.editedBytesMaximum))
        // If the user hasn't edited the file, pass its known fingerprint. The file is then read only if its size or time differs
        // from the fingerprint's.
        return FileFingerprint(
            place.name, in: place.parent, known: before == after ? after : nil, upTo: limit)
    }
}
