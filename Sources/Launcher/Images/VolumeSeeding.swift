// Populates a new volume with the image's files at its mount point, preserving ownership.
//
// If the image has nothing at that path, the volume is marked *blank*, and the next image that mounts the volume populates it.
// This matters when a workload that only reads the volume starts before a database. Without the mark, the database would get a
// directory that it can't write to.

import CLinuxShims
import Glibc
import SystemIO

enum VolumeSeeding {
    /// The name prefix of a draft: a temporary directory that stays locked while a launch populates it.
    private static let draftPrefix = ".filling-"
    /// A volume that still awaits an image's files is marked by this value in the nanoseconds of its mtime. Creating the first
    /// file changes the mtime, which clears the mark permanently.
    private static let blankMark = 1

    /// Creates the volume at `directory` and fills it with the image's files. An existing volume is filled only if it is marked
    /// as still awaiting files. If several launches do this concurrently, the first wins.
    ///
    /// - Parameters:
    ///   - root: the root of the image's file system.
    ///   - target: the volume's mount point in the image.
    static func populateVolume(_ directory: String, fromImageRoot root: Int32, at target: String)
        throws(LaunchFailure)
    {
        let end = directory.lastIndex(of: "/") ?? directory.startIndex
        let parent = String(directory[..<end])
        let place = mesh_open_inside(root, target, Int32(MESH_PLACE_ONLY) | O_DIRECTORY)
        defer { if place >= 0 { close(place) } }
        // To fill an existing empty volume, a launch renames its temporary directory to this path and moves the files from there.
        // The fixed path lets other launches find the directory and wait for the move to end.
        let moving = "\(parent)/\(draftPrefix)\(directory[end...].dropFirst()).moving"
        if MeshDirectorySetup.exists(directory), place < 0 || !isMarkedUnpopulated(directory) {
            return waitUntilUnlocked(stagingDirectory: moving)
        }
        removeAbandonedStaging(in: parent)
        let (draft, lock) = try createLockedStagingDirectory(in: parent, for: directory)
        defer { close(lock) }
        if place >= 0, let path = LayeredImageFileLookup.path(of: place) { try copy(path, to: draft) }
        if isEmptyWithDefaultOwnerAndMode(draft) {
            let now = timespec(tv_sec: time(nil), tv_nsec: blankMark)
            futimens(lock, [now, now])
        }
        // Don't replace an existing volume, because another workload may have mounted it even though it is still empty.
        guard mesh_rename_new(draft, directory) < 0 else {
            DurableFileOperations.syncDirectoryEntry(directory)
            return
        }
        let code = errno
        defer { _ = try? removeTree(draft) }
        guard code == EEXIST || code == ENOTEMPTY else {
            throw LaunchFailure("cannot create the volume \(directory): \(errorText(code))", fix: "")
        }
        guard !isEmptyWithDefaultOwnerAndMode(draft), mesh_rename_new(draft, moving) == 0 else {
            return waitUntilUnlocked(stagingDirectory: moving)
        }
        defer { _ = try? removeTree(moving) }
        if isMarkedUnpopulated(directory) { try moveContents(of: moving, into: directory) }
    }

    // MARK: Blank volumes

    private static func waitUntilUnlocked(stagingDirectory draft: String) {
        let lock = open(draft, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard lock >= 0 else { return }
        flock(lock, LOCK_EX)
        close(lock)
    }

    /// Returns whether `directory` is empty and has the owner and mode of a newly created directory.
    private static func isEmptyWithDefaultOwnerAndMode(_ directory: String) -> Bool {
        var status = stat()
        return lstat(directory, &status) == 0 && status.st_mode == S_IFDIR | 0o755
            && status.st_uid == geteuid()
            && status.st_gid == getegid() && FileBytes.entryNames(inDirectory: directory).isEmpty
    }

    private static func isMarkedUnpopulated(_ directory: String) -> Bool {
        var status = stat()
        return lstat(directory, &status) == 0 && status.st_mtim.tv_nsec == blankMark
            && isEmptyWithDefaultOwnerAndMode(directory)
    }

    /// Moves the contents, owner and mode of `draft` to `directory`. The directory itself isn't replaced, because other programs
    /// may have mounted it.
    private static func moveContents(of draft: String, into directory: String) throws(LaunchFailure) {
        var status = stat()
        let what = "cannot populate the volume \(directory)"
        try checked(lstat(draft, &status), what)
        try checked(chown(directory, status.st_uid, status.st_gid), what)
        try checked(chmod(directory, status.st_mode & 0o7777), what)
        for name in FileBytes.entryNames(inDirectory: draft)
        where mesh_rename_new("\(draft)/\(name)", "\(directory)/\(name)") < 0 && errno != EEXIST {
            throw LaunchFailure("\(what): \(errorText(errno))", fix: "free disk space")
        }
        DurableFileOperations.syncDirectoryEntry(directory + "/.")
    }

    // MARK: New volumes

    /// Creates a world-writable directory if it doesn't exist. Several programs may call this concurrently.
    static func createWorldWritableDirectory(_ directory: String) throws(LaunchFailure) {
        let former = umask(0)
        defer { umask(former) }
        let parent = String(directory[..<(directory.lastIndex(of: "/") ?? directory.startIndex)])
        for (path, mode): (String, mode_t) in [(parent, 0o700), (directory, 0o777)]
        where mkdir(path, mode) < 0 && errno != EEXIST {
            throw LaunchFailure(
                "cannot create the directory \(path): \(errorText(errno))", fix: "free disk space")
        }
    }

    private static func createLockedStagingDirectory(
        in parent: String, for directory: String
    ) throws(LaunchFailure) -> (path: String, lock: Int32) {
        while true {
            let draft = "\(parent)/\(draftPrefix)\(UInt64.random(in: 0...(.max)))"
            try checked(mkdir(draft, 0o755), "cannot create the volume \(directory)") { _ in
                "free disk space"
            }
            // Retry if the directory disappears: until it is locked, another launch may delete it as abandoned.
            let lock = open(draft, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            if lock < 0, errno == ENOENT { continue }
            try checked(lock, "cannot create the volume \(directory)")
            flock(lock, LOCK_EX)
            if MeshDirectorySetup.exists(draft) { return (draft, lock) }
            close(lock)
        }
    }

    private static func removeAbandonedStaging(in parent: String) {
        for name in FileBytes.entryNames(inDirectory: parent) where name.hasPrefix(draftPrefix) {
            let lock = open("\(parent)/\(name)", O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
            guard lock >= 0 else { continue }
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { _ = try? removeTree("\(parent)/\(name)") }
            close(lock)
        }
    }

    private static func copy(_ source: String, to directory: String) throws(LaunchFailure) {
        guard
            case .found(let program) = ExecutableLocator.search(
                OSString("cp"), path: Array("/usr/bin:/bin".utf8))
        else {
            throw LaunchFailure("cannot populate a volume without cp", fix: "install coreutils")
        }
        var output: [UInt8] = []
        let words = [program.description, "-a", "--reflink=auto", "--", source + "/.", directory]
        let status = WaitStatus(raw: try ProgramSpawner.run(words, output: &output))
        guard status == .exited(code: 0) else {
            _ = try? removeTree(directory)
            throw LaunchFailure(
                "cannot populate a volume from the image: cp failed with \(status.text)",
                fix: "check the free disk space in the state directory")
        }
        guard
            FileBytes.entryNames(inDirectory: directory).isEmpty
                || DurableFileOperations.syncFileSystem(of: directory)
        else {
            defer { _ = try? removeTree(directory) }
            throw LaunchFailure(
                "cannot populate a volume: \(errorText(errno))", fix: "check the disk of \(directory)")
        }
    }
}
