// Handles `mesh` invoked as `docker`: implements `compose`, and `exec`, `cp` and `logs` for mesh's containers.
//
// Any other known command that names one of mesh's containers or volumes is rejected, because docker may have an outdated one
// with that name. All remaining commands are passed to the real docker client.

import ArgumentParser
import Deployments
import Glibc
import HostSupport
import Workloads

struct DockerCommandInterceptor {
    private let words: [String]

    init(_ words: [String]) { self.words = words }

    func run() throws {
        guard let command = DockerCommandLine(words) else {
            try DockerSymlinkName.docker.execShadowedDockerProgram()
        }
        if command.verb == "compose" { return try ComposeCommand.run(words, isLinked: true) }
        let isList: Bool = ["ps", "volume ls"].contains(command.verb)
        let environment: [String: String] = ProcessEnvironment.environment()
        if isList || !command.references.isEmpty, let names = try fetchMeshDockerNames(for: command) {
            if ["exec", "logs", "cp"].contains(command.verb),
                case .container(let text)? = command.references.first,
                let container = try names.container(called: text)
            {
                return try runCommandOnMeshContainer(command, container)
            }
            if let refusal = names.errorIfTargetsMeshResource(command) { throw refusal }
            if isList, command.verb == "ps" ? !names.containers.isEmpty : !names.volumes.isEmpty {
                UserNotices.send(
                    "note: docker lists nothing of mesh's; see mesh \(command.verb == "ps" ? "ps" : "volume list")\n"
                )
            }
        }
        if !(command.images + command.removedImages).isEmpty,
            let target = try? DockerEngineSelection(command.variables),
            (try? target.setMeshHostFromDockerEndpoint()) != nil, try SSHHost.fromEnvironment() == nil
        {
            try DockerImageSynchronizer.refreshImages(for: command, .current())
        }
        // Restore the original environment. docker receives its options as typed, and must not also see the variables that were
        // derived from them.
        for name in ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", SSHHost.variable] {
            if let value = environment[name] { setenv(name, value, 1) } else { unsetenv(name) }
        }
        try DockerSymlinkName.docker.execShadowedDockerProgram()
    }

    /// Returns the docker-style names of mesh's containers and volumes on the target machine. Returns nil if that machine has no
    /// suitable mesh, or if mesh can't use docker's settings for it. Throws if the ssh connection fails.
    private func fetchMeshDockerNames(for command: DockerCommandLine) throws -> DockerNameIndex? {
        guard let target = try? DockerEngineSelection(command.variables),
            (try? target.setMeshHostFromDockerEndpoint()) != nil
        else {
            return nil
        }
        guard let host = try SSHHost.fromEnvironment() else { return try DockerNameIndex(.current()) }
        do {
            if let names = try RemoteHostQueries.dockerNames(of: host) { return names }
        } catch let code as ExitCode where code.rawValue == 127 { return nil }
        UserNotices.send(
            "warning: \(host.name) has an earlier release of mesh, so this command goes to docker\n")
        return nil
    }

    private func runCommandOnMeshContainer(
        _ command: DockerCommandLine, _ container: DockerNameIndex.Container
    ) throws {
        let arguments: ComposeArguments = try command.parseArguments()
        let request: ParsedProjectCommand = try ParsedProjectCommand(verb: .ps, options: arguments.options)
            .resolvingOptionsLocally()
        let operands: [String] = arguments.operands
        guard command.verb == "exec" ? operands.count >= 2 : operands.count == (command.verb == "cp" ? 2 : 1)
        else {
            throw CommandError(
                "docker \(command.verb) does not accept \(operands.count) arguments",
                fix: "see docker \(command.verb) --help")
        }
        let program: [String] = container.program.map { ["--program", $0] } ?? []
        switch command.verb {
        case "exec":
            if !request.has(.interactive) { ParsedProjectCommand.redirectStdinToNull() }
            try MeshEntryPoint.parseAndRunSubcommand(
                arguments: ["exec"]
                    + request.commandLineArguments(for: .interactive, .tty, .detach, .env, .user, .workdir)
                    + program
                    + [container.instance, "--"] + operands.dropFirst())
        case "logs":
            try MeshEntryPoint.parseAndRunSubcommand(
                arguments: ["logs", "--as-compose", "--no-prefix"] + request.logArguments + program + [
                    container.instance
                ])
        default:
            var copy = try FileCopy(from: operands[0], to: operands[1])
            copy.applyDockerCopyOptions(request, program: container.program)
            try copy.copyFiles(forInstances: [container.instance])
        }
    }
}
