// The command-line options of docker compose, under the same names.

import ArgumentParser
import Deployments

struct ComposeOptions: ParsableArguments {
    @Option(
        name: .shortAndLong,
        help: ArgumentHelp("A compose file; a later one overrides those before it.", valueName: "file"),
        completion: .file())
    var file: [String] = []

    @Option(help: ArgumentHelp("Run services of this profile of a compose file, too.", valueName: "name"))
    var profile: [String] = []

    @Option(
        help: ArgumentHelp(
            "Variables for a compose file, in place of the .env beside it.", valueName: "file"),
        completion: .file())
    var envFile: [String] = []

    @Option(
        name: .shortAndLong,
        help: ArgumentHelp(
            "The namespace of a compose file's services; otherwise its directory's name.", valueName: "name"))
    var projectName: String?

    @Option(help: RequestOption.projectDirectory.help, completion: .directory) var projectDirectory: String?

    var value: ComposeSelection {
        var selection = ComposeSelection(
            file: file, profile: profile, envFile: envFile, projectName: projectName)
        selection.projectDirectory = projectDirectory
        return selection
    }
}
