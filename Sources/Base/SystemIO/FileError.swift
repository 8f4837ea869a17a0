import Glibc

/// A failed file operation: the path, the problem, and what the user can do about it.
package struct FileError: Error, CustomStringConvertible {
    package let path: String
    package let problem: String
    package let fix: String
    /// The system call that failed; nil if mesh itself rejected the file.
    package private(set) var call: String?
    /// The failed system call's errno; EPERM if mesh itself rejected the file.
    package private(set) var code: Int32 = EPERM

    package var description: String { "\(path): \(problem); \(fix)" }

    package init(_ path: String, _ problem: String, fix: String) {
        self.path = path
        self.problem = problem
        self.fix = fix
    }

    /// Creates the error for a failed system call on `path`, by default with the current errno.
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
