// The docker program names under which `mesh` can be invoked through a symbolic link.

import Deployments
import Glibc
import HostSupport
import SystemIO

enum DockerSymlinkName: String {
    case docker
    case compose = "docker-compose"

    init?(calledAs path: String?) { self.init(rawValue: String(path?.split(separator: "/").last ?? "")) }

    func run(_ words: [String]) throws {
        ExitCodes.followCompose = true
        if RealDockerLocator.areLinksOff { try execShadowedDockerProgram() }
        switch self {
        case .compose: try ComposeCommand.run(words, isLinked: true)
        case .docker: try DockerCommandInterceptor(words).run()
        }
    }

    /// Replaces this process with the real docker program that the link shadows, passing the arguments unchanged.
    func execShadowedDockerProgram() throws(CommandError) -> Never {
        // The docker client sets this variable when it runs a plugin, except when it requests the plugin's metadata.
        let isPlugin: Bool =
            getenv("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND") != nil
            || CommandLine.arguments.dropFirst().first == "docker-cli-plugin-metadata"
        let found: String? =
            self == .docker
            ? RealDockerLocator.programPath(rawValue)
            : (isPlugin ? nil : RealDockerLocator.programPath(rawValue)) ?? RealDockerLocator.composePlugin
        guard let program = found else {
            throw CommandError(
                "this command needs docker's own \(rawValue), which isn't installed",
                fix: "install it, or see mesh help for mesh's commands", exitCode: 127)
        }
        CommandLine.unsafeArgv[0] = strdup(program)
        execv(program, CommandLine.unsafeArgv)
        throw CommandError(
            "cannot execute \(program): \(errorText(errno))", fix: "check its permissions", exitCode: 126)
    }
}
