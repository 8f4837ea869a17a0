import ArgumentParser
import HostSupport
import Primitives

struct Version: Verb {
    static let configuration = CommandConfiguration(commandName: "version", abstract: "Print the version.")

    @Flag(help: "Answer in JSON.") var json = false

    func answer() -> Answer {
        Answer(
            text: json
                ? "\(JSON.object(["version": .text(Release.version)]))\n" : "mesh \(Release.version)\n")
    }
}
