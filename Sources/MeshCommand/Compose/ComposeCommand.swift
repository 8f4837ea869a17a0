// Implements `mesh compose`, and `mesh` invoked as `docker-compose`, by translating docker compose's arguments into mesh requests.

import ArgumentParser
import Deployments
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct ComposeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "compose",
        abstract: "Run a command with the syntax, defaults and exit codes of docker compose.",
        discussion: """
            Run mesh compose --help to list the commands. mesh also behaves this way when invoked through a \
            link named docker-compose, or as docker compose through a link named docker.

            Exit codes: 0 success; 1 failed; for exec, run, wait and up --exit-code-from, the program's exit \
            code.
            """)

    /// The release of docker compose whose behaviour mesh follows.
    static let followedVersion: String = "5.5.0"

    @Argument(parsing: .captureForPassthrough, help: "Options and command, as for docker compose.")
    var words: [String] = []

    func run() throws { try ComposeCommand.run(words) }

    /// - Parameter isLinked: whether mesh was invoked through a symbolic link with one of docker's names.
    static func run(_ words: [String], isLinked: Bool = false) throws {
        ExitCodes.followCompose = true
        // docker runs each program in its plugin directory with this argument first, to get the plugin's metadata.
        guard words != ["docker-cli-plugin-metadata"] else {
            let answer: JSON = .object([
                "SchemaVersion": .text("0.1.0"), "Vendor": .text("mesh"),
                "Version": .text("v" + followedVersion),
                "ShortDescription": .text("Docker Compose, by mesh"),
            ])
            return try CommandOutput(text: "\(answer)\n").emit()
        }
        let arguments = try ComposeArguments(words)
        guard let verb = arguments.verb, !arguments.wantsHelp else {
            return try CommandOutput(text: ComposeHelp.text(of: arguments.verb)).emit()
        }
        var translation = try ComposeCommandTranslator(verb, arguments)
        try translation.selectTargetMachine(arguments, invokedAsDocker: isLinked)
        try translation.run()
    }
}

struct ComposeCommandTranslator {
    private let verb: ComposeSubcommand
    private let operands: [String]
    private(set) var request: ParsedProjectCommand

    init(_ verb: ComposeSubcommand, _ arguments: ComposeArguments) throws {
        (self.verb, operands) = (verb, arguments.operands)
        guard ComposeCommandTranslator.allowedOperandCounts(of: verb).contains(operands.count) else {
            throw CommandError(
                "compose \(verb.rawValue) does not accept \(operands.count) arguments",
                fix: "usage: compose \(verb.rawValue) [OPTIONS] \(verb.usage.operands)")
        }
        var request = ParsedProjectCommand(
            verb: ComposeCommandTranslator.requestVerb(of: verb), options: arguments.options)
        request.selection = try request.removeProjectSelectionOptions()
        try request.selection.projectName.map(ComposeCommandTranslator.validateProjectName(_:))
        request.services = operands
        request.addEnabledFlags([
            .compose: true, .noStart: verb == .create, .deps: verb == .run && !request.has(.noDeps),
        ])
        switch verb {
        case .scale:
            request.setOptionValues([.scale: operands])
            request.addEnabledFlags([.detach: true])
            request.services = operands.compactMap { ParsedProjectCommand.parseScale(in: $0)?.service }
        case .run, .exec, .port:
            request.services = [operands[0]]
            request.command = Array(operands.dropFirst())
        case .cp: request.services = operands.compactMap { CopyLocation($0).workload }
        default: break
        }
        try request.validate()
        self.request = request
    }

    /// Selects the target machine from the docker client's settings, and rejects unsupported settings before anything is read or
    /// changed.
    mutating func selectTargetMachine(_ arguments: ComposeArguments, invokedAsDocker isLinked: Bool) throws {
        guard ![.version, .config].contains(verb) else {
            // `version` and `config` don't need the target machine, so don't ask that machine for its list of projects.
            if try SSHHost.fromEnvironment() != nil { KnownProjects.ofOtherMachine = { [] } }
            return
        }
        let target = try DockerEngineSelection(arguments.variables)
        try target.setMeshHostFromDockerEndpoint()
        try RemoteHostQueries.lookUpProjectsOnRemoteHostIfSet()
        request.selection.refusesEjected = isLinked
        guard [.up, .create, .scale, .pull, .build, .run].contains(verb) else { return }
        try target.settings.validateImageSettings(
            architecture: try SSHHost.fromEnvironment() == nil ? ImageArchitecture.own : nil)
        request.setOptionValues([.proxy: target.settings.proxyVariables(for: target.endpoint)])
    }

    private static func validateProjectName(_ name: String) throws {
        let isValid: Bool = name.allSatisfy {
            $0.isASCII && ($0.isLowercase || $0.isNumber || "-_".contains($0))
        }
        guard !isValid || name.hasPrefix("-") || name.hasPrefix("_") else { return }
        throw CommandError(
            "invalid project name \"\(name)\"",
            fix: "use lowercase letters, digits, - and _, and start with a letter or digit")
    }

    private static func allowedOperandCounts(of verb: ComposeSubcommand) -> ClosedRange<Int> {
        switch verb {
        case .ls, .version: 0...0
        case .cp, .port: 2...2
        case .scale, .wait, .run: 1...Int.max
        case .exec: 2...Int.max
        default: 0...Int.max
        }
    }

    /// Maps a compose subcommand to a request type. `up`, `create` and `scale` map to `apply`. Other subcommands without a type
    /// of their own, such as `logs` and `config`, map to `ps`.
    private static func requestVerb(of verb: ComposeSubcommand) -> ParsedProjectCommand.Verb {
        [.up, .create, .scale].contains(verb)
            ? .apply : ParsedProjectCommand.Verb(rawValue: verb.rawValue) ?? .ps
    }

    func run() throws {
        if request.has(.diff), [.run, .exec, .cp].contains(verb) {
            _ = try ComposeServiceRequest(request).outline.selectedServices(request.services)
            return UserNotices.send(
                Table.sanitized("dry run: \(verb.rawValue) \(operands.joined(separator: " "))") + "\n")
        }
        switch verb {
        case .up, .create, .scale, .pull, .build, .run: try request.runLocallyOrRemotely()
        case .version: try versionOutput().emit()
        case .config: try ComposeConfig(request).makeOutput().emit()
        case .exec: try MeshEntryPoint.parseAndRunSubcommand(arguments: try execArguments())
        case .logs: try runLogsCommand()
        case .cp: try runCopyCommand()
        case .rm where !request.has(.force) && !request.has(.diff):
            let selection = try ComposeServiceRequest(request)
            if try ComposeCommandTranslator.promptForRemoval(selection) {
                try selection.runLocallyOrOverSSH().emit()
            }
        default: try ComposeServiceRequest(request).runLocallyOrOverSSH().emit()
        }
    }

    private func versionOutput() -> CommandOutput {
        let number: String = ComposeCommand.followedVersion
        if request.has(.short) { return CommandOutput(text: number + "\n") }
        return CommandOutput(
            text: request.value(.format) == "json"
                ? "\(JSON.object(["version": .text("v" + number)]))\n"
                : "Docker Compose version v\(number) (mesh \(MeshRelease.version))\n")
    }

    /// Asks the user to confirm the removal. As with docker compose, no answer means no.
    private static func promptForRemoval(_ selection: ComposeServiceRequest) throws -> Bool {
        let names: [String] = try selection.outline.selectedServices(selection.request.services).map(\.name)
        let which: String = selection.request.has(.stop) ? "containers" : "stopped containers"
        UserNotices.send(
            Table.sanitized(
                "Remove the \(which) of \(names.isEmpty ? selection.outline.name : names.joined(separator: ", "))? [yN] "
            ))
        let isConfirmed: Bool = ["y", "yes"].contains(readLine()?.lowercased())
        if !isConfirmed { UserNotices.send("\nNothing was removed; use -f to skip the confirmation.\n") }
        return isConfirmed
    }

    // MARK: Subcommands delegated to mesh's own commands

    /// Returns the service's `NAMESPACE/NAME`, followed by the instance number if `--index` was given and isn't 0.
    private func serviceNameWithInstanceIndex(for service: ComposeProjectSummary.Service) -> String {
        service.workload.description + (request.value(.index).flatMap { $0 == "0" ? nil : ".\($0)" } ?? "")
    }

    private func execArguments() throws -> [String] {
        // Accept any service name, because docker compose also allows `exec` in a service that is no longer in the file.
        var outline: ComposeProjectSummary = try ComposeServiceRequest(request).outline
        outline.activateAllServicesIgnoringProfiles()
        let service: ComposeProjectSummary.Service = try outline.selectedServices(request.services)[0]
        let hasInput: Bool = !request.has(.noInput) && !request.has(.detach)
        let hasTerminal: Bool =
            hasInput && !request.has(.noTerminal) && isatty(STDIN_FILENO) == 1 && isatty(STDOUT_FILENO) == 1
        if request.has(.noInput) { ParsedProjectCommand.redirectStdinToNull() }
        let flags: [String] = [("-i", hasInput), ("-t", hasTerminal), ("-d", request.has(.detach))].filter(
            \.1
        ).map(\.0)
        let program: [String] = service.program.map { ["--program", $0] } ?? []
        return ["exec"] + flags + request.commandLineArguments(for: .env, .user, .workdir) + program + [
            serviceNameWithInstanceIndex(for: service), "--",
        ]
            + request.command
    }

    private func runLogsCommand() throws {
        let outline: ComposeProjectSummary = try ComposeServiceRequest(request).outline
        let services: [ComposeProjectSummary.Service] = try outline.selectedServices(request.services)
        let names: [String] =
            outline.isChosenByName && request.services.isEmpty
            ? [outline.namespace + "/*"] : Set(services.map(serviceNameWithInstanceIndex)).sorted()
        guard !names.isEmpty else { return }
        let program: [String] =
            services.count == 1 ? services[0].program.map { ["--program", $0] } ?? [] : []
        let form: [String] =
            Logs.composeStyleLogArguments(for: services) + [
                request.has(.noLogPrefix) ? "--no-prefix" : "--prefix"
            ]
        try MeshEntryPoint.parseAndRunSubcommand(
            arguments: ["logs"] + form + request.logArguments + program + names)
    }

    private func runCopyCommand() throws {
        var copy = try FileCopy(from: operands[0], to: operands[1])
        let selection = try ComposeServiceRequest(request)
        let service: ComposeProjectSummary.Service = try selection.outline.selectedServices(request.services)[
            0]
        copy.applyDockerCopyOptions(request, program: service.program)
        let isForAll: Bool = copy.destination.workload != nil && !request.has(.index)
        try copy.copyFiles(
            forInstances: isForAll
                ? try selection.instanceNames(of: service) : [serviceNameWithInstanceIndex(for: service)])
    }
}

extension ParsedProjectCommand {
    /// Returns the given options as command-line arguments for mesh's top-level commands.
    func commandLineArguments(for options: ProjectRequestOption...) -> [String] {
        options.filter(has).flatMap { option in
            values(option).isEmpty
                ? ["--\(option.rawValue)"] : values(option).flatMap { ["--\(option.rawValue)", $0] }
        }
    }

    var logArguments: [String] {
        commandLineArguments(for: .follow, .timestamps, .tail)
            + commandLineArguments(for: .since, .until).map(LogTime.convertingLocalTimeToUTC)
    }
}

extension FileCopy {
    /// Applies the options and defaults of docker's `cp`.
    mutating func applyDockerCopyOptions(_ request: ParsedProjectCommand, program: String?) {
        (followsLink, keepsOwners, hasBareNames) = (request.has(.followLink), !request.has(.archive), true)
        execOptions = program.map { ["--program", $0] } ?? []
    }
}
