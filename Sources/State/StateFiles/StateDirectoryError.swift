import Glibc

/// A system call on a state's directory that failed.
package struct StateDirectoryError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The call, with the value that it was about.
    package let stage: String
    /// errno. EWOULDBLOCK: another process has the directory.
    package let code: Int32

    init(_ stage: String, code: Int32 = errno) {
        self.stage = stage
        self.code = code
    }

    package var description: String {
        isInUse ? stage : "\(stage): \(String(cString: strerror(code)))"
    }

    package var isInUse: Bool { code == EWOULDBLOCK }
}
