import Glibc

/// How a launch ended.
enum LaunchOutcome {
    /// The program's wait status, with the reason if it couldn't be executed.
    case workload(waitStatus: Int32, failure: LaunchFailure?)
    case failure(LaunchFailure)
    /// A terminating signal arrived while there was no program to forward it to.
    case signal(Int32)
}

extension LaunchFailure {
    /// Creates the error for a program whose exec failed with the errno `code`.
    init(executing command: OSString, code: Int32) {
        self.init(
            "cannot execute \(command): \(errorTextWithSecurityHint(code))",
            fix: code == ENOENT
                ? "the file or its interpreter does not exist inside the workload"
                : code == ESTALE ? "the file changed during startup; try again" : "")
    }
}
