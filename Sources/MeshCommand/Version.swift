import ArgumentParser
import Primitives

enum MeshVersion {
    static let text = Release.version
}

struct Version: Verb {
    static let configuration = CommandConfiguration(commandName: "version", abstract: "Print the version.")

    @Flag(help: "Answer in JSON.") var json = false

    func answer() -> Answer {
        Answer(
            text: json
                ? "\(JSON.object(["version": .text(MeshVersion.text)]))\n" : "mesh \(MeshVersion.text)\n")
    }
}
