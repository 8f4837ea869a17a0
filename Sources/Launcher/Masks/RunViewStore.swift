// The directories behind root's views of /run. They lie on the file system of /run, so that entries can be hard links.

import Glibc
import Identity
import Primitives
import SystemIO

enum RunViewStore {
    static let path: String = "/run/mesh-views"

    /// Makes a directory, which stays locked until the returned descriptor is closed. Nil if this user can't write to /run.
    static func make(_ name: String, mode: mode_t) -> Int32? {
        mkdir(path, 0o700)
        guard Directory.isPrivate(path), let gate = lock(path, LOCK_SH) else { return nil }
        defer { close(gate) }
        guard mkdirat(gate, name, 0o700) == 0, let directory = lock("\(path)/\(name)", LOCK_EX) else {
            return nil
        }
        fchmod(directory, mode & 0o7777)
        return directory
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
        for name in FileBytes.names(in: path) where name.hasPrefix(prefix) && !name.hasSuffix(stagingSuffix) {
            guard !FileBytes.isLocked("\(path)/\(name)") else { continue }
            unlink("\(path)/\(name)\(stagingSuffix)")
            _ = try? removeTree("\(path)/\(name)")
        }
    }

    /// A link is made under a view's name with this suffix, and then renamed into its place.
    static let stagingSuffix: String = ".new"

    private static func lock(_ path: String, _ kind: Int32) -> Int32? {
        let directory: Int32 = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard directory >= 0 else { return nil }
        if flock(directory, kind) == 0 { return directory }
        close(directory)
        return nil
    }
}
