// Runs project commands on a remote host with release 0.3.0. The client works around that release's defects where it can, and
// otherwise rejects the command.

import Applications
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Planning
import SystemIO
import Workloads

struct LegacyRemoteHost {
    private let project: RemoteProjectRequest
    private var request: ParsedProjectCommand { project.request }
    private var host: SSHHost { project.host }

    init(_ project: RemoteProjectRequest) { self.project = project }

    func sendProjectCommand() throws -> Int32 {
        guard !request.has(.compose) else { throw host.earlierReleaseError }
        if request.installsFiles, !project.sender.unsent.isEmpty {
            throw CommandError(
                "\(host.name) has an earlier release, which would delete its files of "
                    + "\(project.sender.unsent.joined(separator: ", ")); nothing was changed",
                fix: "see mesh upgrade", exitCode: 64)
        }
        for path in project.sender.worldWritableBinds where request.installsFiles {
            UserNotices.send(
                Table.sanitized(
                    "warning: if \(path) is new on \(host.name), its earlier release gives it mode 0755")
                    + "\n")
        }
        if request.verb == .down { try stopDependentServicesFirst() }
        let code: Int32 = try project.sendLegacyRequest()
        guard code == 0, request.has(.wait) || request.verb == .start else { return code }
        try awaitServices()
        return 0
    }

    /// Runs a command, and returns its first output line that starts with `{` as JSON, together with the following lines. Returns
    /// nil if there is no such line, or if it isn't valid JSON.
    private func runAndParseFirstJSONLine(command words: [String]) -> (value: JSON, rest: [Substring])? {
        let bytes: [UInt8] = ChildProcess(words).runCapturingOutput(upTo: 64 << 20)?.bytes ?? []
        let lines = String(decoding: bytes, as: UTF8.self).split(separator: "\n").drop { !$0.hasPrefix("{") }
        return lines.first.flatMap { JSON(parsing: Array($0.utf8)) }.map { ($0, Array(lines.dropFirst())) }
    }

    private func instanceStatuses() throws -> [JSON] {
        let words: [String] = ["ps", "--json"] + request.directories.arguments
        guard
            let list = runAndParseFirstJSONLine(
                command: host.commandLine(ofMesh: words, options: ["-T", "-n"]))?.value
        else {
            throw CommandError("cannot read the state of the services on \(host.name)", fix: "see mesh ps")
        }
        return list["workloads"].list
    }

    /// Stops dependent services first, because release 0.3.0 stops all services at the same time.
    private func stopDependentServicesFirst() throws {
        let chosen: [WorkloadSpec] = try project.files.workloads(of: request.services, withNeeds: false).map(
            \.spec)
        let levels: [[WorkloadName]] = StartDependency.shutdownLevels(
            of: chosen.map(\.workload), among: project.files.workloads.map(\.spec))
        guard levels.count > 1 else { return }
        let running = Set(
            try instanceStatuses().filter { $0["state"].text == "running" }.compactMap { $0["workload"].text }
        )
        for level in levels.dropLast() {
            let names: [String] = level.map(\.description).filter(running.contains)
            let words: [String] = host.commandLine(
                ofMesh: ["stop"] + request.directories.arguments + names, options: ["-T", "-n"])
            if !names.isEmpty, ChildProcess(words).runCapturingOutput(upTo: 1 << 20)?.status != 0 {
                throw CommandError(
                    "cannot stop \(names.joined(separator: ", "))", fix: "see the error above")
            }
        }
    }

    /// Waits for the services on the client side, because release 0.3.0 neither waits for health on a single host, nor starts a
    /// service that has crashed.
    private func awaitServices() throws {
        let chosen: [WorkloadToApply] = try project.files.workloads(of: request.services, withNeeds: true)
        let names = Set(chosen.map(\.spec.workload.description))
        let servers = Set(
            chosen.filter {
                $0.configuration.hasHealthChecksPortsOrSites(placement: $0.spec.placement)
                    && !$0.spec.schedule.isSet
            }
            .map(\.spec.workload.description))
        while true {
            var isStarting: Bool = false
            for row in try instanceStatuses() {
                guard let name = row["workload"].text, names.contains(name) else { continue }
                let health: String? = request.has(.wait) ? row["health"]["state"].text : nil
                if row["state"].text == "ended", servers.contains(name) {
                    throw CommandError("\(name) has exited", fix: "run mesh restart \(name) to start it")
                }
                if health == "unhealthy"
                    || request.has(.wait) && row["state"].text == "waiting" && servers.contains(name)
                {
                    throw CommandError("\(name) isn't healthy", fix: "see mesh ps and mesh logs")
                }
                isStarting = isStarting || health == "starting"
            }
            guard isStarting else { return }
            sleep(1)
        }
    }

    /// Throws unless the local files match the version that was last applied on the remote host. Release 0.3.0 runs a service as
    /// it was last applied.
    ///
    /// - Returns: the workload to run.
    func requireFilesMatchAppliedVersion() throws -> WorkloadName {
        func earlierReleaseRefusal(_ reason: String) -> CommandError {
            CommandError(
                "\(host.name) has an earlier release, which runs a service as it was last applied, and \(reason)",
                fix: "apply the file first, or see mesh upgrade", exitCode: ExecSession.ownFailure)
        }
        guard !request.has(.compose),
            ![.deps, .volume, .capDrop, .build, .policy].contains(where: request.has)
        else {
            throw host.earlierReleaseError
        }
        guard let service = project.files.standaloneService(named: request.services[0]),
            let whole = project.files.workloads.first(where: { $0.spec.workload == service.spec.workload })
        else { throw earlierReleaseRefusal("\(request.services[0]) isn't in the file") }
        let name: WorkloadName = service.spec.workload
        guard whole.compose?.members.isEmpty != false else {
            throw earlierReleaseRefusal("\(name) has several programs")
        }
        let script: String = """
            project=$1 list=$HOME/mesh-projects/$2/sent; shift 2; copy=$(mktemp -d) || exit; \
            mesh config export "$@" "$project" "$copy/p" >/dev/null && (cd "$copy/p" && mesh plan --json "$@"); \
            rm -fr "$copy"; [ ! -e "$list" ] || tr '\\0' '\\n' <"$list"
            """
        let arguments: [String] =
            [name.namespace, project.sender.project.name] + request.directories.arguments
        guard
            let (plan, listed) = runAndParseFirstJSONLine(
                command: host.commandLine(script, arguments, options: ["-T", "-n"])),
            let text = plan["workloads"].list.first(where: { $0["workload"].text == name.description })?[
                "configuration"
            ].text
        else { throw earlierReleaseRefusal("\(name) wasn't applied") }
        let applied: WorkloadConfiguration = try ConfigurationCompiler.compile(
            Array(text.utf8), file: host.name, trustDomain: nil
        )
        .configuration
        var differences: [String] = service.configuration.settingsThatChangeExecution(
            comparedTo: applied, overridesCommand: !request.command.isEmpty)
        if !listed.isEmpty,
            try !project.sender.sentFileManifest(of: whole).isSubset(of: listed.map(String.init))
        {
            differences.append("files")
        }
        guard differences.isEmpty else {
            throw earlierReleaseRefusal("\(name) differs in its \(differences.joined(separator: " and "))")
        }
        return name
    }
}
