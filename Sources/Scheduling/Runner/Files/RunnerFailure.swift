import Glibc

/// An error of the runner: what failed, with which value, and what to do.
package struct RunnerFailure: Error, CustomStringConvertible {
    let what: String
    let fix: String
    package var description: String { fix.isEmpty ? what : "\(what); \(fix)" }

    init(_ what: String, fix: String) {
        self.what = what
        self.fix = fix
    }

    /// Creates the error for a system call that failed with the errno `code`.
    init(_ what: String, code: Int32) {
        self.init("\(what): \(String(cString: strerror(code)))", fix: RunnerFailure.suggestedFix(code))
    }

    private static func suggestedFix(_ code: Int32) -> String {
        switch code {
        case ENOSPC, EDQUOT: "free disk space"
        case EROFS: "make the file system writable, or set MESH_STATE_DIR to another directory"
        case EMFILE, ENFILE: "raise the open file limit (ulimit -n)"
        case EAGAIN: "raise the process limit (ulimit -u, or the unit's TasksMax)"
        default: ""
        }
    }
}
