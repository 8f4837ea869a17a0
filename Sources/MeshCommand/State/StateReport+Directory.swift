import HostSupport
import ReplicatedState
import StateFiles

extension StateReport {
    /// What a replica's directory holds; nothing is changed in it.
    init(reading directory: String) throws(CommandError) {
        do {
            let files = try StateDirectory(reading: directory)
            self = try StateVerifier.report { operation throws(DiskFailure) in
                try files.perform(operation)
            }
        } catch {
            throw CommandError(
                "\(directory) can't be read: \(error)", fix: "check its name and owner", exitCode: 2)
        }
    }
}

extension CommandError {
    /// A state's directory that can't be had.
    init(_ error: StateDirectoryError) {
        self.init(
            "\(error)",
            fix: error.isInUse
                ? "end the workload first (mesh shutdown NAME)" : "run this as the user whose state it is",
            exitCode: 2)
    }
}
