import ArgumentParser
import HostSupport
import Primitives

struct Version: Command {
    static let configuration = CommandConfiguration(commandName: "version", abstract: "Print the version.")

    @Flag(help: "Print the output as JSON.") var json = false

    func makeOutput() -> CommandOutput {
        CommandOutput(
            text: json
                ? "\(JSON.object(["version": .text(MeshRelease.version)]))\n"
                : "mesh \(MeshRelease.version)\n")
    }
}
