import Glibc

/// How a launch ended.
enum Outcome {
    /// The program's wait status, with the reason where it couldn't be executed.
    case workload(waitStatus: Int32, failure: LaunchFailure?)
    case failure(LaunchFailure)
    /// A signal, before there was a program to give it to.
    case signal(Int32)
}

extension LaunchFailure {
    /// The workload's process has reported that its program can't be executed.
    init(executing command: SystemText, code: Int32) {
        self.init(
            "can't execute \(command): \(denialText(code))",
            fix: code == ENOENT
                ? "its interpreter or the file itself isn't there for the workload"
                : code == ESTALE ? "it was changed while it was being started; start it again" : "")
    }
}
