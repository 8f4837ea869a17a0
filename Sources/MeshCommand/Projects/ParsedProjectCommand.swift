// A command on a project, as parsed from the command line and before any file is read.

import Deployments
import Glibc
import HostClient
import HostSupport
import Primitives
import Workloads

struct ParsedProjectCommand {
    enum Verb: String, CaseIterable {
        case plan, apply, down, start, pull, build, run
        // `ComposeServiceRequest` implements the subcommands below. In some cases it also handles `down` and `start`.
        case stop, restart, rm, kill, wait, ps, top, images, port, volumes, ls
    }

    let verb: Verb
    /// The values of each option that was given. A flag has an empty array.
    var options: [ProjectRequestOption: [String]] = [:]
    var files: [String] = []
    @Boxed var selection = ComposeCommandLineOptions()
    var directories = MeshDirectories()
    var services: [String] = []
    /// The program and arguments of `mesh run`.
    var command: [String] = []
    var givenTrustDomain: String?
    /// The target host, from `--on`, or from `--host` of `mesh run`.
    var host: String?
    var invitations: Int = 0
    var dockerCommand: String = "docker"

    var paths: MeshPaths { directories.paths }
    var isJSON: Bool { has(.json) }
    var trustDomain: String? { givenTrustDomain ?? StoredTrustState.trustDomainName(.current()) }
    /// Whether the remote host installs the sent files in the project's permanent directory. False for `start` and `restart`,
    /// which only install edits there.
    var installsFiles: Bool { verb == .apply && !has(.diff) || verb == .run }
    /// Whether the command needs the project's secrets and build contexts.
    var needsSecrets: Bool { verb == .apply || verb == .run || verb == .build }

    func has(_ option: ProjectRequestOption) -> Bool { options[option] != nil }

    func values(_ option: ProjectRequestOption) -> [String] { options[option] ?? [] }

    func value(_ option: ProjectRequestOption) -> String? { options[option]?.last }

    /// Adds the flags that are true.
    mutating func addEnabledFlags(_ flags: [ProjectRequestOption: Bool]) {
        for (flag, isSet) in flags where isSet { options[flag] = [] }
    }

    mutating func setOptionValues(_ values: [ProjectRequestOption: [String]]) {
        for (option, texts) in values { options[option] = texts.isEmpty ? nil : texts }
    }

    /// Removes the options that select the project, and returns them as a `ComposeCommandLineOptions`.
    mutating func removeProjectSelectionOptions() throws(CommandError) -> ComposeCommandLineOptions {
        guard !values(.file).contains("-") else {
            throw CommandError(
                "-f - isn't supported, since mesh reads a project's files more than once",
                fix: "write the input to a file")
        }
        var chosen = ComposeCommandLineOptions(
            file: values(.file), profile: values(.profile), envFile: values(.envFile),
            projectName: value(.projectName))
        chosen.projectDirectory = value(.projectDirectory)
        setOptionValues([.file: [], .profile: [], .envFile: [], .projectName: [], .projectDirectory: []])
        return chosen
    }

    /// Reads the compose project without running the commands that produce its secrets.
    func readCompose() throws -> LoadedComposeProject {
        let files = try ApplyInputFiles(
            [], trustDomain: nil, selection: selectionWithOverrides, directories: paths, isForOtherHost: true)
        guard let compose = files.compose else {
            throw CommandError(
                "none of the files is a compose file", fix: "specify a compose file with -f", exitCode: 2)
        }
        return compose
    }

    /// Runs the request on this host, or on the one that `MESH_HOST` names.
    ///
    /// - Parameter words: the original command-line arguments. A remote host needs them if it has release 0.3.0, or if `mesh run`
    ///   names a service that no local file defines.
    func runLocallyOrRemotely(originalArguments words: [String] = []) throws {
        let request: ParsedProjectCommand = try resolvingOptionsLocally()
        if has(.noInput) { ParsedProjectCommand.redirectStdinToNull() }
        if let host = try SSHHost.fromEnvironment() {
            return try RemoteCommand(host: host, words: words).run(request)
        }
        RemoteCommand.exitOnDisconnect()
        if verb == .run {
            let sent: PreparedOneOffRun? = try PreparedOneOffRun(sentWith: command, directories: directories)
            try (sent ?? OneOffRunPreparer(request, nil).prepare()).execute()
        }
        guard request.followsOutput else { return try request.runLocally().emit() }
        let project = try ParsedProjectFiles(request, nil)
        let attachment = try ForegroundComposeUp(request, project.files)
        try matchingDockerComposeConventions(try ProjectApplier(project).makeOutput()).emit()
        try attachment.run()
    }

    static func redirectStdinToNull() { dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO) }

    /// For `mesh compose`, moves the output to standard error and limits the exit code to 1. docker compose also reports its
    /// progress on standard error, and scripts may parse its standard output.
    func matchingDockerComposeConventions(_ answer: CommandOutput) -> CommandOutput {
        guard has(.compose) else { return answer }
        return CommandOutput(
            text: "", exitCode: min(answer.exitCode, 1), warning: answer.warning + answer.text)
    }

    /// Runs the request on this host, and returns its output.
    ///
    /// - Parameter receiver: the receiver of the files, if another machine has sent them.
    func runLocally(receiver: ProjectReceiver? = nil) throws -> CommandOutput {
        switch verb {
        case .plan: return try PlanReport.makeOutput(for: try ParsedProjectFiles(self, receiver))
        case .apply:
            return matchingDockerComposeConventions(
                try ProjectApplier(try ParsedProjectFiles(self, receiver)).makeOutput())
        case .down, .start, .pull, .build:
            if verb == .start { try receiver?.installEdits(paths) }
            return matchingDockerComposeConventions(
                try ProjectServicesCommand(try ParsedProjectFiles(self, receiver)).makeOutput())
        case .restart where receiver != nil:
            // Only install the edited files that the other machine has sent. A separate `ComposeServiceRequest` then restarts the
            // services.
            try receiver?.installEdits(paths)
            return CommandOutput(text: "")
        case .run:
            return CommandOutput(text: try OneOffRunPreparer(self, receiver).prepare().saveToFile() + "\n")
        default:
            throw CommandError(
                "\(verb.rawValue) does not accept a project sent from another machine",
                fix: "install the same mesh version on all hosts", exitCode: 64)
        }
    }

    /// Returns the command's files as absolute paths, including the default files that are found if none was specified.
    func absoluteInputFilePaths(of compose: LoadedComposeProject?) throws(CommandError)
        -> SentProjectMetadata.CommandLineFilePaths
    {
        func absolutePaths(_ paths: [String]) -> [String] {
            paths.map(SystemdUnitSearch.path).map {
                compose?.absolutePathForOtherMachines($0) ?? FilePath.resolvingSymlinks($0)
            }
            .filter { FileStatus($0)?.isCharacterDevice != true }
        }
        let found: [String] =
            files.isEmpty && selection.file.isEmpty
            ? try ComposeProjectFiles.filesToApply([], selection) : files
        return SentProjectMetadata.CommandLineFilePaths(
            files: absolutePaths(found), composeFiles: absolutePaths(selection.file),
            envFiles: compose?.envFiles ?? selection.envFile.map(SymlinkPreservingPath.absolute))
    }
}

extension ParsedProjectCommand {
    init(_ verb: Verb, files: [String], _ compose: ComposeOptions, _ options: ReportOptions) {
        self.init(verb: verb, files: files, selection: compose.value, directories: options.directories.value)
        addEnabledFlags([.json: options.json])
    }

    /// Encodes the request for a remote host. The names of the project's files are omitted, because they are sent along with the files.
    func encoded() -> [UInt8] {
        func textOrNull(_ text: String?) -> CBOR { text.map(CBOR.text) ?? .null }
        let rows: [CBOR] = ProjectRequestOption.allCases.filter(has).map {
            .texts([$0.rawValue] + values($0))
        }
        return CBOR.array([
            .text(verb.rawValue), .array(rows), .texts(services), .texts(command),
            .texts(selection.profile), textOrNull(selection.projectName),
            textOrNull(directories.runtimeDirectory),
            textOrNull(directories.stateDirectory), textOrNull(givenTrustDomain), textOrNull(host),
            .unsigned(UInt64(clamping: invitations)), .text(dockerCommand),
            .bool(selection.projectDirectory != nil),
        ]).encoded()
    }

    /// Decodes a request. Throws for a subcommand or option of a later release, because ignoring it would change the result.
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "request", atLeast: 12)
        self.init(verb: try fields.enumCase(0))
        for item in try fields.array(1) {
            let row = try CBORFields(array: item, of: "option", atLeast: 1)
            options[try row.enumCase(0)] = row.elements.dropFirst().compactMap(\.asText)
        }
        (services, command) = try (fields.texts(2), fields.texts(3))
        selection = ComposeCommandLineOptions(profile: try fields.texts(4), projectName: fields[5]?.asText)
        // Use "." as the project's directory, because the process that receives this request changes into that directory.
        if fields.isTrue(12) { selection.projectDirectory = "." }
        directories = MeshDirectories(runtimeDirectory: fields[6]?.asText, stateDirectory: fields[7]?.asText)
        (givenTrustDomain, host) = (fields[8]?.asText, fields[9]?.asText)
        (invitations, dockerCommand) = try (Int(clamping: fields.unsigned(10)), fields.text(11))
        try fields.require(![.run, .port].contains(verb) || services.count == 1, "service")
    }
}
