import Glibc

/// Errors for a file that could not be written.
package enum FileWriteErrors {
    package static func diskFull(_ title: String) -> CommandError {
        CommandError(
            "the disk is full, so \(title) is incomplete",
            fix: "free disk space: mesh image prune removes unused images, and mesh image"
                + " remove NAME removes others")
    }

    /// Returns the error for a write that failed with the errno `code`.
    package static func unwritable(_ path: String, code: Int32 = errno) -> CommandError {
        code == ENOSPC || code == EDQUOT
            ? diskFull(path)
            : CommandError("cannot write \(path): \(errorText(code))", fix: "check its directory")
    }
}
