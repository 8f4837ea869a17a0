// A temporary file (a draft) that is written and then renamed over another file.
//
// A writer locks its draft, so that other writers can distinguish it from one left by a crash. Those writers then use another
// name instead of waiting, because the lock's holder may be a suspended command.

import Glibc

struct LockedTemporaryFile {
    let path: String
    /// The open file. Its lock is held until this descriptor is closed.
    let descriptor: Int32

    /// Creates an empty file with this name, or with a numbered one if the name is in use.
    init(named name: String, mode: mode_t) throws(FileError) {
        var number: Int = 0
        while true {
            let path: String = number == 0 ? name : "\(name).\(number)\(FileBytes.draftSuffix)"
            number += 1
            // Remove a temporary file left by a crash instead of reusing it, because it may have another mode or owner.
            let isBlocked: Bool = !LockedTemporaryFile.removeIfAbandoned(path)
            let file: Int32 = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, mode)
            guard file >= 0 else {
                if errno == EEXIST, !isBlocked { continue }
                throw FileError(path, call: "open")
            }
            if LockedTemporaryFile.tryLock(file, at: path) {
                (self.path, descriptor) = (path, file)
                return
            }
            close(file)
        }
    }

    /// Removes the file at `path` unless another writer has locked it. Returns false if an abandoned file can't be removed.
    private static func removeIfAbandoned(_ path: String) -> Bool {
        let file: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY)
        defer { if file >= 0 { close(file) } }
        let isAbandoned: Bool = file >= 0 ? tryLock(file, at: path) : errno != ENOENT
        return !isAbandoned || unlink(path) == 0 || errno == ENOENT
    }

    /// Locks the file. Returns false if another writer has the lock, or has moved or removed the file meanwhile.
    private static func tryLock(_ file: Int32, at path: String) -> Bool {
        // Treat errors other than a held lock as success, so that a single writer still works on a file system without locks.
        guard flock(file, LOCK_EX | LOCK_NB) == 0 else { return errno != EWOULDBLOCK }
        var (opened, named): (stat, stat) = (stat(), stat())
        guard lstat(path, &named) == 0 else { return errno != ENOENT }
        return fstat(file, &opened) != 0 || opened.st_ino == named.st_ino
    }
}
