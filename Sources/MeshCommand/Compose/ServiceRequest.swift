// A command on a project's existing services. The local machine reads the compose files, and only a `ProjectOutline` is sent to a
// remote host.

import Applications
import Deployments
import Glibc
import HostSupport
import Identity
import Planning
import Primitives
import SystemIO
import Workloads

struct ServiceRequest {
    /// The hidden subcommand that reads a `ServiceRequest` from standard input.
    static let subcommand: String = "receive-request"

    var request: ProjectRequest
    let outline: ProjectOutline
    /// The directory of the compose file that this machine has read, or nil for a request from another machine.
    private var checkout: String?

    init(_ request: ProjectRequest, _ outline: ProjectOutline) {
        self.request = request
        self.outline = outline
    }

    /// Determines which project the request is for. As with docker compose, the project's name alone is sufficient if the name is
    /// given with `-p`, or if no compose file is specified or found.
    init(_ given: ProjectRequest) throws {
        request = try given.withLocalValues()
        let name: String? =
            request.selection.projectName
            ?? ComposeEnvironment.projectSelectionVariables(request.selection)["COMPOSE_PROJECT_NAME"]
        let hasFile: Bool = (try? ComposeProjectFiles.filesToApply([], request.selection)) != nil
        if request.verb == .ls {
            outline = ProjectOutline(ComposeProjectIdentity(writtenName: ""))
        } else if let typed = request.selection.projectName, !typed.isEmpty, request.selection.file.isEmpty {
            outline = try ServiceRequest.outlineWithAllProfiles(named: typed, request)
        } else if let name, !name.isEmpty, !hasFile {
            outline = try ServiceRequest.outlineFromName(name, request)
        } else {
            let compose: LoadedComposeProject = try request.readCompose()
            if request.has(.volumes), try SSHHost.fromEnvironment() == nil {
                try compose.checkProjectNameCollision(in: request.paths)
            }
            outline = ProjectOutline(compose)
            checkout = FilePath.directory(of: compose.source)
        }
        if try SSHHost.fromEnvironment() == nil {
            try DockerConflictCheck(request).rejectProjectInDocker(outline)
        }
    }

    private static func outlineFromName(_ name: String, _ request: ProjectRequest) throws -> ProjectOutline {
        ProjectOutline(
            try KnownProjects(request.paths).project(
                for: ProjectIdentityResolver(writtenName: name),
                refusesEjected: request.selection.refusesEjected
            ).identity)
    }

    /// Returns the outline of a project that was selected with `-p` and without `-f`. In that case docker compose reads no file,
    /// but mesh reads the compose file if it can, to learn which volumes aren't `external`.
    private static func outlineWithAllProfiles(named name: String, _ request: ProjectRequest) throws
        -> ProjectOutline
    {
        var whole: ProjectRequest = request
        whole.selection.profile = ["*"]
        guard let compose = (try? whole.readCompose()) ?? (try? request.readCompose()) else {
            return try outlineFromName(name, request)
        }
        var outline = ProjectOutline(compose)
        outline.selectAllExistingServices()
        return outline
    }

    /// Runs the request on this host, or on the one that `MESH_HOST` names.
    func runOnTargetHost() throws -> CommandOutput {
        guard let host = try SSHHost.fromEnvironment() else { return try runLocally() }
        if [.restart, .start].contains(request.verb), !request.has(.diff), outline.source != nil {
            try RemoteProjectRequest.sendEdits(for: request, to: host)
        }
        let frame: [UInt8] = LengthPrefix.frame(
            CBOR.array([.bytes(request.encoded()), outline.item]).encoded())
        let found: (exitCode: Int32, output: [UInt8])? = try host.runHiddenSubcommand(
            ServiceRequest.subcommand, endsWithConnection: true
        ) {
            _ = FileBytes.write(frame, to: $0)
        }
        guard let (exitCode, output) = found else { throw host.earlierReleaseError }
        return CommandOutput(text: String(decoding: output, as: UTF8.self), exitCode: exitCode)
    }

    static func decode(_ frame: [UInt8]) throws -> ServiceRequest {
        let fields = try CBORFields(array: CBOR(canonical: frame), of: "request", atLeast: 2)
        return try ServiceRequest(ProjectRequest(canonical: fields.bytes(0)), ProjectOutline(fields.item(1)))
    }

    func runLocally() throws -> CommandOutput {
        let project = try RunningProject(outline, request.directories)
        switch request.verb {
        case .ps, .top, .images, .port, .volumes, .ls:
            return try ComposeListingCommand(request, project).makeOutput()
        case .wait: return try ServiceExitWaiter(request, project).makeOutput()
        default:
            return request.adaptedForCompose(
                try ServiceControl(request, project, checkout: checkout).makeOutput())
        }
    }

    /// Returns the names of a service's instances, in the form that `mesh exec` accepts.
    func instanceNames(of service: ProjectOutline.Service) throws -> [String] {
        var list = ProjectRequest(verb: .ps, directories: request.directories, services: [service.name])
        list.set([.all: true])
        list.set([.format: ["{{.Number}}"]])
        let answer: CommandOutput = try ServiceRequest(list, outline).runOnTargetHost()
        guard answer.exitCode == 0, !answer.text.isEmpty else {
            throw CommandError("no container found for service \(service.name)", fix: "create one with up")
        }
        return answer.text.split(separator: "\n").map { "\(service.workload).\($0)" }
    }
}
