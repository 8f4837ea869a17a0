import Glibc

/// A failed system call, described as in `bind(198.18.3.7:80): Address already in use`.
package struct SystemError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The failed system call with its relevant argument, such as `bind(198.18.3.7:80)`.
    package let stage: String
    /// The call's errno.
    package let code: Int32

    package init(_ stage: String, code: Int32 = errno) {
        self.stage = stage
        self.code = code
    }

    package var description: String { "\(stage): \(String(cString: strerror(code)))" }
}
