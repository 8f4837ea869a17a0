// The command-line options with which docker compose selects a project, under the same names.

import ArgumentParser
import Deployments

struct ComposeOptions: ParsableArguments {
    @Option(
        name: .shortAndLong,
        help: ArgumentHelp("Compose file; later files override earlier ones.", valueName: "file"),
        completion: .file())
    var file: [String] = []

    @Option(help: ArgumentHelp("Enable this compose profile.", valueName: "name"))
    var profile: [String] = []

    @Option(
        help: ArgumentHelp(
            "Environment file to use instead of the project's .env.", valueName: "file"),
        completion: .file())
    var envFile: [String] = []

    @Option(
        name: .shortAndLong,
        help: ArgumentHelp(
            "Project name, used as the services' namespace (default: the directory name).", valueName: "name")
    )
    var projectName: String?

    @Option(help: ProjectRequestOption.projectDirectory.help, completion: .directory) var projectDirectory:
        String?

    var value: ComposeCommandLineOptions {
        var selection = ComposeCommandLineOptions(
            file: file, profile: profile, envFile: envFile, projectName: projectName)
        selection.projectDirectory = projectDirectory
        return selection
    }
}
