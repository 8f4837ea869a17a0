// A command on a project's existing services. The local machine reads the compose files, and sends a `ComposeProjectSummary` to a
// remote host. `start` and `restart` may also send the project's edited files.

import Applications
import Deployments
import Glibc
import HostSupport
import Identity
import Planning
import Primitives
import SystemIO
import Workloads

struct ComposeServiceRequest {
    /// The hidden subcommand that reads a `ComposeServiceRequest` from standard input.
    static let subcommand: String = "receive-request"

    var request: ParsedProjectCommand
    let outline: ComposeProjectSummary
    /// The directory of the compose file that this machine has read. Nil for a request from another machine, or if the project
    /// was selected by its name alone.
    private var checkout: String?

    init(_ request: ParsedProjectCommand, _ outline: ComposeProjectSummary) {
        self.request = request
        self.outline = outline
    }

    /// Determines which project the request is for. As with docker compose, the project's name alone is sufficient if the name is
    /// given with `-p`, or if no compose file is specified or found.
    init(_ given: ParsedProjectCommand) throws {
        request = try given.resolvingOptionsLocally()
        let name: String? =
            request.selection.projectName
            ?? ComposeEnvironment.projectSelectionVariables(request.selection)["COMPOSE_PROJECT_NAME"]
        let hasFile: Bool = (try? ComposeProjectFiles.filesToApply([], request.selection)) != nil
        if request.verb == .ls {
            outline = ComposeProjectSummary(ComposeProjectIdentity(writtenName: ""))
        } else if let typed = request.selection.projectName, !typed.isEmpty, request.selection.file.isEmpty {
            outline = try ComposeServiceRequest.outlineWithAllProfiles(named: typed, request)
        } else if let name, !name.isEmpty, !hasFile {
            outline = try ComposeServiceRequest.outlineOfKnownProject(named: name, request: request)
        } else {
            let compose: LoadedComposeProject = try request.readCompose()
            try PoolSelection.requirePool(of: compose, on: try SSHHost.fromEnvironment(), request.paths)
            if request.has(.volumes), try SSHHost.fromEnvironment() == nil {
                try compose.checkProjectNameCollision(in: request.paths)
            }
            outline = ComposeProjectSummary(compose)
            checkout = FilePath.directory(of: compose.source)
        }
        if try SSHHost.fromEnvironment() == nil {
            try DockerConflictCheck(request).rejectProjectInDocker(outline)
        }
    }

    private static func outlineOfKnownProject(named name: String, request: ParsedProjectCommand) throws
        -> ComposeProjectSummary
    {
        ComposeProjectSummary(
            try KnownProjects(request.paths).resolveProject(
                using: ProjectIdentityResolver(writtenName: name),
                refusesEjected: request.selection.refusesEjected
            ).identity)
    }

    /// Returns the summary of a project that the user selected by name (`-p`), without a file (`-f`). docker compose reads no
    /// file in that case. mesh reads the compose file if it can, to learn which volumes aren't `external`.
    private static func outlineWithAllProfiles(named name: String, _ request: ParsedProjectCommand) throws
        -> ComposeProjectSummary
    {
        var whole: ParsedProjectCommand = request
        whole.selection.profile = ["*"]
        guard let compose = (try? whole.readCompose()) ?? (try? request.readCompose()) else {
            return try outlineOfKnownProject(named: name, request: request)
        }
        var outline = ComposeProjectSummary(compose)
        outline.activateAllServicesIgnoringProfiles()
        return outline
    }

    /// Runs the request on this host, or on the one that `MESH_HOST` names.
    func runLocallyOrOverSSH() throws -> CommandOutput {
        guard let host = try SSHHost.fromEnvironment() else { return try runLocally() }
        if [.restart, .start].contains(request.verb), !request.has(.diff), outline.source != nil {
            try RemoteProjectRequest.sendEditedFilesBeforeRestart(for: request, to: host)
        }
        let frame: [UInt8] = LengthPrefix.frame(
            CBOR.array([.bytes(request.encoded()), outline.item]).encoded())
        let found: (exitCode: Int32, output: [UInt8])? = try host.runInternalSubcommandRemotely(
            ComposeServiceRequest.subcommand, endsWithConnection: true
        ) {
            _ = FileBytes.write(frame, to: $0)
        }
        guard let (exitCode, output) = found else { throw host.earlierReleaseError }
        return CommandOutput(text: String(decoding: output, as: UTF8.self), exitCode: exitCode)
    }

    static func decode(_ frame: [UInt8]) throws -> ComposeServiceRequest {
        let fields = try CBORFields(array: CBOR(canonical: frame), of: "request", atLeast: 2)
        return try ComposeServiceRequest(
            ParsedProjectCommand(canonical: fields.bytes(0)), ComposeProjectSummary(fields.item(1)))
    }

    func runLocally() throws -> CommandOutput {
        let project = try DeployedComposeProject(outline, request.directories)
        switch request.verb {
        case .ps, .top, .images, .port, .volumes, .ls:
            return try ComposeListingCommand(request, project).makeOutput()
        case .wait: return try ServiceExitWaiter(request, project).makeOutput()
        default:
            return request.matchingDockerComposeConventions(
                try ServiceLifecycleCommands(request, project, checkout: checkout).makeOutput())
        }
    }

    /// Returns the names of a service's instances, in the form that `mesh exec` accepts.
    func instanceNames(of service: ComposeProjectSummary.Service) throws -> [String] {
        var list = ParsedProjectCommand(verb: .ps, directories: request.directories, services: [service.name])
        list.addEnabledFlags([.all: true])
        list.setOptionValues([.format: ["{{.Number}}"]])
        let answer: CommandOutput = try ComposeServiceRequest(list, outline).runLocallyOrOverSSH()
        guard answer.exitCode == 0, !answer.text.isEmpty else {
            throw CommandError("no container found for service \(service.name)", fix: "create one with up")
        }
        return answer.text.split(separator: "\n").map { "\(service.workload).\($0)" }
    }
}
