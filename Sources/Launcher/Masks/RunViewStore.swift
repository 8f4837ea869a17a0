// The directory behind one of root's views of /run. It lies on the file system of /run, so that entries can be hard links.
//
//   /run/mesh-views/NAME/run      the view's entries
//                        0, z1…   marks
//                        new      the private name of `RunStaging`
//
// An entry that disappears from the view counts as removed by the workload, and the host then loses it too. Someone on the host
// who deletes this directory must not cause that. A recursive deletion reaches a mark first, whether it goes by the alphabet or
// by the directory's order.

import Glibc
import Identity
import Primitives
import SystemIO

final class RunViewStore {
    static let path: String = "/run/mesh-views"

    let entriesPath: String
    let staging: RunStaging

    private let top: String
    private let lock: Int32
    private var marks: [String] = []

    /// Makes the directory, which stays locked for the life of this object. Nil if this user can't write to /run.
    init?(_ name: String, mode: mode_t) {
        mkdir(RunViewStore.path, 0o700)
        guard Directory.isPrivate(RunViewStore.path), let gate = RunViewStore.lock(RunViewStore.path, LOCK_SH)
        else { return nil }
        defer { close(gate) }
        top = "\(RunViewStore.path)/\(name)"
        guard mkdir(top, 0o700) == 0 || errno == EEXIST, let lock = RunViewStore.lock(top, LOCK_EX | LOCK_NB)
        else { return nil }
        self.lock = lock
        entriesPath = top + "/run"
        staging = RunStaging(top + "/new")
        guard mkdir(entriesPath, 0o700) == 0 else { return nil }
        chmod(entriesPath, mode & 0o7777)
        restoreMarks()
    }

    deinit { close(lock) }

    var hasMarks: Bool { marks.allSatisfy { access("\(top)/\($0)", F_OK) == 0 } }

    func restoreMarks() {
        // A file system lists a directory by age, in either direction, or by a hash of the names.
        for name in marks { unlink("\(top)/\(name)") }
        marks = []
        for number in 0..<64 where number == 0 || isListedFirst("run") {
            let name: String = number == 0 ? "0" : "z\(number)"
            if mknod("\(top)/\(name)", S_IFREG | 0o600, 0) == 0 { marks.append(name) }
            if number == 1, isListedFirst("run") { renew() }
        }
    }

    /// Makes the entries' directory the newest name, for a file system that lists the oldest first.
    private func renew() {
        let other: String = top + "/renewed"
        if rename(entriesPath, other) == 0 { rename(other, entriesPath) }
    }

    private func isListedFirst(_ name: String) -> Bool {
        guard let stream = opendir(top) else { return false }
        defer { closedir(stream) }
        while let entry = readdir(stream) {
            let listed = SystemText(nameOf: entry)
            if listed != SystemText("."), listed != SystemText("..") { return listed == SystemText(name) }
        }
        return false
    }

    static func prefix(of instance: InstanceID) -> String { instance.bytes.prefix(8).hex + "-" }

    /// Removes the directories of killed launches. The mounts in a view don't exist in the caller's namespace.
    static func sweep() {
        // A directory that is just being made isn't locked yet. A later launch sweeps instead.
        guard Directory.isPrivate(path), let gate = lock(path, LOCK_EX | LOCK_NB) else { return }
        defer { close(gate) }
        removeUnlocked(prefix: "")
    }

    /// Call this once the launch's init has ended.
    static func remove(of instance: InstanceID) {
        if Directory.isPrivate(path) { removeUnlocked(prefix: prefix(of: instance)) }
    }

    private static func removeUnlocked(prefix: String) {
        // Release 0.4 stages its links beside the directory, under this suffix.
        let suffix: String = ".new"
        for name in FileBytes.names(in: path) where name.hasPrefix(prefix) && !name.hasSuffix(suffix) {
            guard !FileBytes.isLocked("\(path)/\(name)") else { continue }
            unlink("\(path)/\(name)\(suffix)")
            _ = try? removeTree("\(path)/\(name)")
        }
    }

    private static func lock(_ path: String, _ kind: Int32) -> Int32? {
        let directory: Int32 = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard directory >= 0 else { return nil }
        if flock(directory, kind) == 0 { return directory }
        close(directory)
        return nil
    }
}
