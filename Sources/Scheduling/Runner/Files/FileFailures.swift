// The runner's messages for failures with its files.

import Glibc
import SystemIO

/// Writes a file, or says why that failed.
func checked(_ write: @autoclosure () throws(FileError) -> Void) throws(RunnerFailure) {
    do { try write() } catch {
        // A draft is gone after a failure, unless its name is the obstacle.
        let isGone: Bool = error.call != "open" && error.path.hasSuffix(FileBytes.draftSuffix)
        let path: Substring = error.path.dropLast(isGone ? FileBytes.draftSuffix.count : 0)
        throw RunnerFailure("cannot write \(path)", code: error.code)
    }
}

/// Makes a directory that is this user's alone, and the missing ones above it.
func makeOwnDirectory(_ path: String) throws(RunnerFailure) {
    do { try Directory.make(path, parentMode: 0o755) } catch {
        throw RunnerFailure("cannot create directory \(error.path)", code: error.code)
    }
    guard Directory.isPrivate(path) else {
        throw RunnerFailure(
            "directory \(path) is not private to user \(geteuid())",
            fix: "run chown \(geteuid()) and chmod 700 on it, or set MESH_STATE_DIR to another directory")
    }
}
