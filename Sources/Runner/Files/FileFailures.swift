// The runner's messages for failures with its files.

import Glibc
import SystemIO

/// Writes a file, or says why that failed.
func checked(_ write: @autoclosure () throws(FileError) -> Void) throws(RunnerFailure) {
    do { try write() } catch {
        // A draft is gone after a failure, unless its name is the obstacle.
        let isGone: Bool = error.call != "open" && error.path.hasSuffix(FileBytes.draftSuffix)
        let path: Substring = error.path.dropLast(isGone ? FileBytes.draftSuffix.count : 0)
        throw RunnerFailure("can't write \(path)", code: error.code)
    }
}

/// Makes a directory that is this user's alone, and the missing ones above it.
func makeOwnDirectory(_ path: String) throws(RunnerFailure) {
    do { try Directory.make(path, parentMode: 0o755) } catch {
        throw RunnerFailure("can't make the directory \(error.path)", code: error.code)
    }
    guard Directory.isPrivate(path) else {
        throw RunnerFailure(
            "the directory \(path) isn't user \(geteuid())'s alone",
            fix: "chown \(geteuid()) it and chmod 700 it, or name another by MESH_STATE_DIR")
    }
}
