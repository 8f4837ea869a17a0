// A workload's changes to its image's files, and its private volumes.
//
//   STATE/images/changes/run/INSTANCE            for a plain launch; deleted when it exits
//                       /kept/NAMESPACE/NAME/N   for a managed workload; normally reused if the image and volumes are unchanged
//
//   upper, work     the overlayfs directories
//   volumes         the volumes that the image declares
//   scratch         on-disk directories shared by the workload's programs; `scratch-base` identifies their version
//   base            identifies the image and volumes that `upper` applies to
//   lock            held by the launcher until the program has exited
//   transfer-lock   held by `mesh cp` while it uses the files of a stopped instance; a start waits for it
//   programs/NAME   the same layout for additional programs with their own images
//
// The files may be owned by IDs that are mapped only in the user namespace, so they are removed from inside it.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct ImageWritableLayer {
    let directory: String
    let isKept: Bool
    private let images: String
    private let held = LockDescriptorBox()

    /// A box for the lock file's descriptor, so that all copies of an `ImageWritableLayer` value share it.
    private final class LockDescriptorBox { var file: Int32? }

    var upper: String { directory + "/upper" }
    var work: String { directory + "/work" }
    var scratch: String { directory + "/scratch" }

    /// The path relative to the images directory, for the overlay's options.
    var relativePath: String { String(directory.dropFirst(images.count + 1)) }

    func volumeDirectory(forMountTarget target: String) -> String {
        MeshPaths.imageDeclaredVolumeDirectory(forMountPoint: target, inChangesDirectory: directory)
    }

    /// Creates a writable layer with a dummy directory. Use this when a launch is planned for inspection, but won't be run.
    init(planned paths: MeshPaths) {
        images = paths.imagesDirectory
        directory = paths.imageChangesDirectory + "/none"
        isKept = false
    }

    /// Computes the paths for the temporary file changes of a single launch. `createAndLockTemporaryDirectories` creates the directories.
    init(of instance: InstanceID, in paths: MeshPaths) {
        images = paths.imagesDirectory
        isKept = false
        directory = "\(paths.imageChangesDirectory)/run/\(instance.bytes.prefix(8).hex)"
    }

    /// Computes the paths at which an additional program of the launch stores its file changes. `first` is the writable layer of
    /// the launch's first program. The new directory lies inside `first`'s directory, and is removed with it.
    init(of program: String, beside first: ImageWritableLayer) {
        self.init(
            directory: "\(first.directory)/programs/\(program)", isKept: first.isKept, images: first.images)
    }

    init(
        keptOf program: String, beside first: ImageWritableLayer, over base: String
    ) throws(LaunchFailure) {
        self.init(of: program, beside: first)
        try createChangesDirectory()
        guard try tryLockChangesDirectory() else {
            throw LaunchFailure(
                "\(directory) is in use by another instance of this workload",
                fix: "try again after it has exited")
        }
        try prepareOverlay(over: base)
    }

    /// Creates the directories for the file changes of an additional program in the launch. Does nothing if those changes persist
    /// across launches. Call this after the directories of the launch's first program exist.
    func createExtraProgramDirectories() throws(LaunchFailure) {
        guard !isKept else { return }
        try createChangesDirectory()
        try prepareOverlay(over: "")
    }

    /// Creates and locks the directories for file changes that last for a single launch. Does nothing for a workload that `mesh
    /// apply` keeps running, because its directories already exist.
    func createAndLockTemporaryDirectories() throws(LaunchFailure) {
        guard !isKept else { return }
        // Hold a lock on the parent directory until the new directory has its own lock. Otherwise another launcher's cleanup
        // could delete the new directory as abandoned.
        try ImageWritableLayer.createNestedDirectories(under: images, components: ["changes", "run"])
        let gate = open(images + "/changes/run", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if gate >= 0 { close(gate) } }
        flock(gate, LOCK_EX)
        try createChangesDirectory()
        guard try tryLockChangesDirectory() else {
            throw LaunchFailure(
                "\(directory) is in use by another instance of this workload",
                fix: "try again after it has exited")
        }
        try prepareOverlay(over: "")
    }

    /// Opens and locks the directory with a managed workload's persistent file changes. Each instance number has a directory. If
    /// this instance's directory is in use, the next free one is used.
    ///
    /// - Parameter base: identifies the current image and volumes. Changes made to a different image or volumes are discarded.
    init(keptOf workload: WorkloadName, over base: String, in paths: MeshPaths) throws(LaunchFailure) {
        var number =
            MeshDirectorySetup.environmentVariable(MeshPaths.instanceNumberName).flatMap { Int($0) } ?? 0
        while true {
            self.init(
                directory: "\(paths.managedWritableLayersDirectory(of: workload))/\(number)", isKept: true,
                images: paths.imagesDirectory)
            try createChangesDirectory()
            let gate: Int32 = try acquireTransferLock()
            defer { close(gate) }
            if try tryLockChangesDirectory() { break }
            number += 1
        }
        try prepareOverlay(over: base)
    }

    /// Opens the directory with a stopped instance's file changes, for `mesh cp`. `base` identifies the current image and
    /// volumes. If the changes were made to a different image or volumes, throws instead of discarding the changes.
    init(stopped workload: WorkloadName, over base: String, in paths: MeshPaths) throws(LaunchFailure) {
        let number: Int =
            MeshDirectorySetup.environmentVariable(MeshPaths.instanceNumberName).flatMap { Int($0) } ?? 0
        self.init(
            directory: "\(paths.managedWritableLayersDirectory(of: workload))/\(number)", isKept: true,
            images: paths.imagesDirectory)
        try createChangesDirectory()
        _ = try acquireTransferLock()
        guard try tryLockChangesDirectory() else {
            throw LaunchFailure("\(workload) is starting or stopping", fix: "try again")
        }
        guard FileBytes.readText(directory + "/base") ?? base == base else {
            throw LaunchFailure(
                "the image or the volumes of \(workload) have changed since it last ran",
                fix: "start the workload first")
        }
        try prepareOverlay(over: base)
    }

    /// Waits for any running `mesh cp`, and returns a descriptor that blocks further transfers while it is open.
    private func acquireTransferLock() throws(LaunchFailure) -> Int32 {
        let path: String = directory + "/transfer-lock"
        let file: Int32 = try checked(
            open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), "cannot create \(path)")
        flock(file, LOCK_EX)
        return file
    }

    private init(directory: String, isKept: Bool, images: String) {
        self.directory = directory
        self.isKept = isKept
        self.images = images
    }

    private func createChangesDirectory() throws(LaunchFailure) {
        try ImageWritableLayer.createNestedDirectories(
            under: images, components: relativePath.split(separator: "/").map(String.init))
    }

    /// Creates the nested directories `parts` under `top`.
    private static func createNestedDirectories(under top: String, components parts: [String])
        throws(LaunchFailure)
    {
        var path = top
        for part in parts {
            path += "/\(part)"
            try MeshDirectorySetup.createPrivateDirectory(
                path, owner: geteuid(), overrideVariable: "MESH_STATE_DIR")
        }
    }

    private func tryLockChangesDirectory() throws(LaunchFailure) -> Bool {
        let path = directory + "/lock"
        let file = try checked(open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), "cannot create \(path)")
        guard flock(file, LOCK_EX | LOCK_NB) == 0 else {
            close(file)
            return false
        }
        held.file = file
        return true
    }

    /// Unlocks the directory with the workload's file changes, so that the next launch can use it. Call this after all of the
    /// workload's processes have exited.
    func unlock() { if let file = held.file.take() { close(file) } }

    private func prepareOverlay(over base: String) throws(LaunchFailure) {
        let known = FileBytes.readText(directory + "/base")
        if known != base {
            // Rename the old directories instead of deleting them, because this process may lack permission to delete their
            // files. `deleteObsoleteChangeDirectories` deletes them later.
            for part in [upper, work] where MeshDirectorySetup.exists(part) {
                let gone = "\(part).gone-\(getpid())"
                try checked(rename(part, gone), "cannot rename \(part) for removal")
            }
            try writeBaseVersionID(base, toFile: directory + "/base")
        }
        for (part, mode): (String, mode_t) in [
            (upper, 0o755), (work, 0o700), (directory + "/volumes", 0o700),
        ] {
            guard !MeshDirectorySetup.exists(part) else { continue }
            try checked(mkdir(part, mode), "cannot create the directory \(part)") { _ in "free disk space"
            }
            // Set the mode regardless of the umask, because `upper` becomes the program's root directory.
            chmod(part, mode)
            // Sync the directory, because on Btrfs syncing a file doesn't persist the mode of its parent.
            if isKept, part == upper { _ = DurableFileOperations.sync(part) }
        }
    }

    /// Writes the version identifier `base` to `file`. The write is durable if the program's file changes persist across
    /// launches. If a power failure lost the identifier, the next start would discard those changes.
    private func writeBaseVersionID(_ base: String, toFile file: String) throws(LaunchFailure) {
        try checked(FileBytes.replace(file, with: Array(base.utf8), isDurable: isKept))
    }

    /// Renames the workload's scratch directories (on-disk space that its programs share) if they belong to another version of
    /// the workload. The renamed directories are deleted later.
    ///
    /// - Parameter base: identifies the workload's current version; nil if that version has no scratch directories.
    func discardStaleScratchDirectories(currentVersion base: String?) throws(LaunchFailure) {
        guard base != FileBytes.readText(scratch + "-base") else { return }
        if MeshDirectorySetup.exists(scratch) {
            try checked(
                rename(scratch, "\(scratch).gone-\(getpid())"), "cannot rename \(scratch) for removal")
        }
        if let base {
            try writeBaseVersionID(base, toFile: scratch + "-base")
        } else {
            unlink(scratch + "-base")
        }
    }

    // MARK: Cleanup

    /// Deletes the directories of file changes that are no longer needed, from this launch and from launches that were killed.
    ///
    /// - Parameter namespace: a descriptor of the workload's outer user namespace, or nil if it hasn't been created.
    func deleteObsoleteChangeDirectories(inUserNamespace namespace: Int32?) {
        var over = isKept ? [] : [directory]
        if isKept {
            let programs = FileBytes.entryNames(inDirectory: directory + "/programs").map {
                "\(directory)/programs/\($0)"
            }
            for place in [directory] + programs {
                over += FileBytes.entryNames(inDirectory: place).filter { $0.includes(".gone-") }.map {
                    "\(place)/\($0)"
                }
            }
        }
        let launches = "\(images)/changes/run"
        let gate = open(launches, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        flock(gate, LOCK_EX)
        for name in FileBytes.entryNames(inDirectory: launches) where !over.contains("\(launches)/\(name)") {
            let lock = open("\(launches)/\(name)/lock", O_RDWR | O_CLOEXEC)
            if lock >= 0, flock(lock, LOCK_EX | LOCK_NB) == 0 { over.append("\(launches)/\(name)") }
            if lock >= 0 { close(lock) }
        }
        if gate >= 0 { close(gate) }
        guard !over.isEmpty else { return }
        let child: pid_t? = ChildProcess.fork {
            if let namespace { _ = mesh_enter_namespace(namespace, Int32(MESH_NEW_USER)) }
            for path in over { _ = try? removeTree(path) }
            return 0
        }
        if let child { ChildProcess.wait(for: child) }
    }
}
