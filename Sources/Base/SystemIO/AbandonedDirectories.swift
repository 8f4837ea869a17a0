// Removes directories whose owning process has exited without removing them.

import Glibc

/// Removes each directory in `parent` whose file `lockName` is missing or unlocked.
///
/// A process that creates such a directory must lock `parent` until it has locked that file. This function does
/// nothing while `parent` is locked.
package func removeAbandonedDirectories(in parent: String, lockName: String) {
    let gate: Int32 = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard gate >= 0 else { return }
    defer { close(gate) }
    guard flock(gate, LOCK_EX | LOCK_NB) == 0 else { return }
    for name in FileBytes.entryNames(inDirectory: parent) {
        let lock: Int32 = open("\(parent)/\(name)/\(lockName)", O_RDONLY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        if lock < 0 ? errno == ENOENT || errno == ENOTDIR : flock(lock, LOCK_EX | LOCK_NB) == 0 {
            _ = try? removeTree("\(parent)/\(name)")
        }
    }
}
