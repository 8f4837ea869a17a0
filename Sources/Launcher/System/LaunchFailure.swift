import Glibc
import SystemIO
import Workloads

/// Why a launch can't go on: what failed, with which value, and what to do.
package struct LaunchFailure: Error, Equatable, Sendable, CustomStringConvertible {
    package let what: String
    package let fix: String
    package let exitCode: Int32

    package var description: String { fix.isEmpty ? what : "\(what); \(fix)" }

    package init(_ what: String, fix: String, exitCode: Int32 = ExitCode.ownFailure) {
        self.what = what
        self.fix = fix
        self.exitCode = exitCode
    }

    package init(_ error: ConfigurationError) {
        self.init(error.what, fix: error.fix)
    }
}

package enum ExitCode {
    /// Mesh's own failure.
    package static let ownFailure: Int32 = 125
    package static let notExecutable: Int32 = 126
    package static let notFound: Int32 = 127
}

/// The text of an errno, as libc words it.
func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }

/// The text of an errno. A permission error also names the security module that confines this process, if one does.
func denialText(_ code: Int32) -> String {
    guard code == EACCES || code == EPERM, let suspect = SecurityModule.suspect() else {
        return errorText(code)
    }
    return "\(errorText(code)) (\(suspect))"
}

/// The advice for a failed call about namespaces or mounts; empty unless a container may have denied it.
func containerAdvice(_ code: Int32) -> String {
    [EPERM, EACCES, ENOSYS].contains(code) && HostKind.current == .container ? HostKind.adviceForSeccomp : ""
}

/// Passes a system call's result on, or says what failed.
///
/// - Parameters:
///   - stage: what was tried, with its value.
///   - fix: what to do, from the errno; may be empty.
@discardableResult
func checked<T: SignedInteger>(
    _ result: T, _ stage: @autoclosure () -> String, fix: (Int32) -> String = { _ in "" }
) throws(LaunchFailure) -> T {
    guard result < 0 else { return result }
    let code = errno
    throw LaunchFailure("\(stage()): \(denialText(code))", fix: fix(code))
}

/// Writes a file, or says why that failed.
func checked(_ write: @autoclosure () throws(FileError) -> Void) throws(LaunchFailure) {
    do { try write() } catch {
        throw LaunchFailure(
            "cannot write \(error.path): \(errorText(error.code))",
            fix: error.code == ENOSPC || error.code == EDQUOT ? "free disk space" : "")
    }
}
