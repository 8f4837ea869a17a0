// A workload sees a separate directory (a view) in place of /run. This file manages the directory that stores the view if the
// launcher runs as root. That directory is on the same file system as /run, so that its entries can be hard links.
//
//   /run/mesh-views/NAME/run      the view's entries
//                        0, z1…   sentinel files (marks)
//                        new      the staging path of `AtomicDirectoryEntryEditor`
//
// An entry that disappears from the view is treated as deleted by the workload, and is then deleted from the host too. That must
// not happen if someone on the host deletes this directory. The sentinel files detect this case: a recursive deletion reaches a
// sentinel file before `run`, whether the deletion works in alphabetical or directory order.

import Glibc
import Identity
import Primitives
import SystemIO

final class RunViewBackingDirectory {
    static let path: String = "/run/mesh-views"

    let entriesPath: String
    let staging: AtomicDirectoryEntryEditor

    private let top: String
    private let lock: Int32
    private var marks: [String] = []

    /// Creates the directory, and locks it for the lifetime of this object. Returns nil on failure, as when this user can't write
    /// to /run.
    init?(_ name: String, mode: mode_t) {
        mkdir(RunViewBackingDirectory.path, 0o700)
        guard Directory.isPrivate(RunViewBackingDirectory.path),
            let gate = RunViewBackingDirectory.openAndLockDirectory(RunViewBackingDirectory.path, LOCK_SH)
        else { return nil }
        defer { close(gate) }
        top = "\(RunViewBackingDirectory.path)/\(name)"
        guard mkdir(top, 0o700) == 0 || errno == EEXIST,
            let lock = RunViewBackingDirectory.openAndLockDirectory(top, LOCK_EX | LOCK_NB)
        else { return nil }
        self.lock = lock
        entriesPath = top + "/run"
        staging = AtomicDirectoryEntryEditor(top + "/new")
        guard mkdir(entriesPath, 0o700) == 0 else { return nil }
        chmod(entriesPath, mode & 0o7777)
        recreateSentinelFiles()
    }

    deinit { close(lock) }

    var hasSentinelFiles: Bool { marks.allSatisfy { access("\(top)/\($0)", F_OK) == 0 } }

    func recreateSentinelFiles() {
        // Add sentinel files, which reveal a recursive deletion, until readdir lists one of them before `run`. The readdir order
        // depends on the file system: oldest first, newest first, or by name hash.
        for name in marks { unlink("\(top)/\(name)") }
        marks = []
        for number in 0..<64 where number == 0 || isFirstDirectoryEntry("run") {
            let name: String = number == 0 ? "0" : "z\(number)"
            if mknod("\(top)/\(name)", S_IFREG | 0o600, 0) == 0 { marks.append(name) }
            if number == 1, isFirstDirectoryEntry("run") { moveRunDirectoryToEndOfListing() }
        }
    }

    /// Renames the `run` directory and then renames it back. On a file system that lists the oldest entry first, this moves `run`
    /// to the end of the listing.
    private func moveRunDirectoryToEndOfListing() {
        let other: String = top + "/renewed"
        if rename(entriesPath, other) == 0 { rename(other, entriesPath) }
    }

    private func isFirstDirectoryEntry(_ name: String) -> Bool {
        guard let stream = opendir(top) else { return false }
        defer { closedir(stream) }
        while let entry = readdir(stream) {
            let listed = OSString(nameOf: entry)
            if listed != OSString("."), listed != OSString("..") { return listed == OSString(name) }
        }
        return false
    }

    static func directoryNamePrefix(for instance: InstanceID) -> String { instance.bytes.prefix(8).hex + "-" }

    /// Deletes the views of /run that killed launches have left behind. Host directories that were mounted inside a view are safe
    /// from this deletion, because those mounts don't exist in this process's mount namespace.
    static func removeAbandonedViews() {
        // Skip the cleanup while another launch is creating its private /run. That directory isn't locked yet, so it would look
        // abandoned. A later launch cleans up instead.
        guard Directory.isPrivate(path), let gate = openAndLockDirectory(path, LOCK_EX | LOCK_NB) else {
            return
        }
        defer { close(gate) }
        removeUnlockedDirectories(withPrefix: "")
    }

    /// Deletes the directories that store the private /run of `instance`. Call this after the instance's init process has exited.
    static func removeBackingDirectories(of instance: InstanceID) {
        if Directory.isPrivate(path) {
            removeUnlockedDirectories(withPrefix: directoryNamePrefix(for: instance))
        }
    }

    private static func removeUnlockedDirectories(withPrefix prefix: String) {
        // Release 0.4 creates temporary hard links next to the directory that stores a private /run. Their names have this suffix.
        let suffix: String = ".new"
        for name in FileBytes.entryNames(inDirectory: path)
        where name.hasPrefix(prefix) && !name.hasSuffix(suffix) {
            guard !FileBytes.isLocked("\(path)/\(name)") else { continue }
            unlink("\(path)/\(name)\(suffix)")
            _ = try? removeTree("\(path)/\(name)")
        }
    }

    private static func openAndLockDirectory(_ path: String, _ kind: Int32) -> Int32? {
        let directory: Int32 = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard directory >= 0 else { return nil }
        if flock(directory, kind) == 0 { return directory }
        close(directory)
        return nil
    }
}
