import Glibc

/// A system call on a state's directory that failed.
package struct StateDirectoryError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The failed call and its argument, such as `open(path)`, or a description of the problem.
    package let stage: String
    /// The errno value. EWOULDBLOCK means that another process has locked the directory.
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
