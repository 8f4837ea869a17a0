import HostSupport
import ReplicatedState
import StateFiles

extension StateVerificationReport {
    /// Reads a replica's directory without changing it.
    init(reading directory: String) throws(CommandError) {
        do {
            let files = try StateDirectory(reading: directory)
            self = try StateDirectoryVerifier.verifyDirectory { operation throws(DiskFailure) in
                try files.perform(operation)
            }
        } catch {
            throw CommandError(
                "cannot read \(directory): \(error)", fix: "check its name and owner", exitCode: 2)
        }
    }
}

extension CommandError {
    /// The error for a state directory that can't be opened.
    init(_ error: StateDirectoryError) {
        self.init(
            "\(error)",
            fix: error.isInUse
                ? "stop the workload first (mesh shutdown NAME)"
                : "run this command as the user who owns the state",
            exitCode: 2)
    }
}
