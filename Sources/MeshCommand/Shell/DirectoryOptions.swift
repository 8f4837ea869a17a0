import ArgumentParser
import HostSupport
import Workloads

struct DirectoryOptions: ParsableArguments {
    @Option(
        name: .customLong("runtime-dir"),
        help: "Runtime directory, such as /run/user/1000/mesh (default: the current user's).")
    var runtimeDirectory: String?

    @Option(
        name: .customLong("state-dir"),
        help: "State directory (default: the current user's).")
    var stateDirectory: String?

    var value: MeshDirectories {
        MeshDirectories(runtimeDirectory: runtimeDirectory, stateDirectory: stateDirectory)
    }
    var paths: MeshPaths { value.paths }

    var arguments: [String] { value.arguments }

    func validate() throws {
        guard !PoolSelection.isRestricted || arguments.isEmpty else {
            throw ValidationError(
                "--pool can't be combined with --runtime-dir or --state-dir, which select another domain")
        }
    }
}

extension MeshDirectories {
    /// The command-line options that select these directories.
    var arguments: [String] {
        (runtimeDirectory.map { ["--runtime-dir", $0] } ?? [])
            + (stateDirectory.map { ["--state-dir", $0] } ?? [])
    }
}
