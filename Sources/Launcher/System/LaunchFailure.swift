import Glibc
import SystemIO
import Workloads

/// An error that aborts a launch. Describes what failed, with the offending value, and how to fix it.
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
    /// The exit code for a failure of mesh itself, rather than of the program.
    package static let ownFailure: Int32 = 125
    package static let notExecutable: Int32 = 126
    package static let notFound: Int32 = 127
}

/// Returns the strerror message for an errno value.
func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }

/// Returns the message for an errno value. A permission error also names the security module that confines this process, if any.
func errorTextWithSecurityHint(_ code: Int32) -> String {
    guard code == EACCES || code == EPERM, let suspect = LinuxSecurityModule.permissionDenialHint() else {
        return errorText(code)
    }
    return "\(errorText(code)) (\(suspect))"
}

/// Returns advice for a failed namespace or mount call if a container may have denied it; otherwise an empty string.
func adviceIfDeniedByContainer(errorCode code: Int32) -> String {
    [EPERM, EACCES, ENOSYS].contains(code) && HostPlatform.current == .container
        ? HostPlatform.adviceForSeccomp : ""
}

/// Returns a system call's result, or throws a `LaunchFailure` if it is negative.
///
/// - Parameters:
///   - stage: describes the failed operation and its argument.
///   - fix: returns advice for the errno value; may be empty.
@discardableResult
func checked<T: SignedInteger>(
    _ result: T, _ stage: @autoclosure () -> String, fix: (Int32) -> String = { _ in "" }
) throws(LaunchFailure) -> T {
    guard result < 0 else { return result }
    let code = errno
    throw LaunchFailure("\(stage()): \(errorTextWithSecurityHint(code))", fix: fix(code))
}

/// Runs a file write, and converts its error to a `LaunchFailure`.
func checked(_ write: @autoclosure () throws(FileError) -> Void) throws(LaunchFailure) {
    do { try write() } catch {
        throw LaunchFailure(
            "cannot write \(error.path): \(errorText(error.code))",
            fix: error.code == ENOSPC || error.code == EDQUOT ? "free disk space" : "")
    }
}
