// Converts file errors into the runner's error messages.

import Glibc
import SystemIO

/// Performs a file write, and converts its error into a `RunnerFailure`.
func performWriteOrThrowRunnerFailure(_ write: @autoclosure () throws(FileError) -> Void)
    throws(RunnerFailure)
{
    do { try write() } catch {
        // The write went to a temporary file, which is deleted after a failure, so report the destination's path. Report the
        // temporary file's path only if opening that file failed.
        let isGone: Bool = error.call != "open" && error.path.hasSuffix(FileBytes.draftSuffix)
        let path: Substring = error.path.dropLast(isGone ? FileBytes.draftSuffix.count : 0)
        throw RunnerFailure("cannot write \(path)", code: error.code)
    }
}

/// Creates a directory that only this user can access, including missing parent directories.
func makePrivateDirectory(_ path: String) throws(RunnerFailure) {
    do { try Directory.createWithParents(path, parentMode: 0o755) } catch {
        throw RunnerFailure("cannot create directory \(error.path)", code: error.code)
    }
    guard Directory.isPrivate(path) else {
        throw RunnerFailure(
            "directory \(path) is not private to user \(geteuid())",
            fix: "run chown \(geteuid()) and chmod 700 on it, or set MESH_STATE_DIR to another directory")
    }
}
