import Glibc

/// A failure with a file: what was to be done, why it couldn't be, and what the user can do.
package struct FileError: Error, CustomStringConvertible {
    package let path: String
    package let problem: String
    package let fix: String
    /// The system call that failed; nil where mesh itself refuses the file.
    package private(set) var call: String?
    /// That call's errno, for callers that word the failure themselves.
    package private(set) var code: Int32 = EPERM

    package var description: String { "\(path): \(problem); \(fix)" }

    package init(_ path: String, _ problem: String, fix: String) {
        self.path = path
        self.problem = problem
        self.fix = fix
    }

    /// A system call on `path` that failed with the current errno.
    package init(_ path: String, call: String, _ code: Int32 = errno) {
        let fix: String =
            switch code {
            case ENOSPC, EDQUOT: "free some disk space"
            case EACCES, EPERM: "make it owned and writable by user \(geteuid())"
            case EROFS: "set MESH_STATE_DIR or MESH_RUNTIME_DIR to a writable directory"
            case EMFILE, ENFILE: "raise the open file limit (ulimit -n)"
            default: "check that user \(geteuid()) can write to this path"
            }
        self.init(path, "\(call): \(String(cString: strerror(code)))", fix: fix)
        self.call = call
        self.code = code
    }
}
