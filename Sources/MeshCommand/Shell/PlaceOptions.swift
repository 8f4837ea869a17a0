import ArgumentParser
import HostSupport
import Workloads

struct PlaceOptions: ParsableArguments {
    @Option(
        name: .customLong("runtime-dir"),
        help: "The runtime directory to look into, such as /run/user/1000/mesh; yours by default.")
    var runtimeFolder: String?

    @Option(
        name: .customLong("state-dir"),
        help: "The state directory to look into; yours by default.")
    var stateFolder: String?

    var value: MeshDirectories { MeshDirectories(runtimeFolder: runtimeFolder, stateFolder: stateFolder) }
    var paths: MeshPaths { value.paths }

    /// These options as they were given.
    var arguments: [String] {
        (runtimeFolder.map { ["--runtime-dir", $0] } ?? []) + (stateFolder.map { ["--state-dir", $0] } ?? [])
    }
}
