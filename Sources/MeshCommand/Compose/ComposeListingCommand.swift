// Implements compose's `ps`, `port`, `images`, `volumes`, `top` and `ls`, in the output formats that scripts for docker compose expect.

import AgentLogic
import Deployments
import HostClient
import HostSupport
import Identity
import Images
import Inspection
import Placement
import Planning
import Primitives
import Volumes
import Workloads

struct ComposeListingCommand {
    private let request: ParsedProjectCommand
    private let project: DeployedComposeProject
    private var outline: ComposeProjectSummary { project.outline }

    init(_ request: ParsedProjectCommand, _ project: DeployedComposeProject) {
        self.request = request
        self.project = project
    }

    func makeOutput() throws -> CommandOutput {
        let services: [ComposeProjectSummary.Service] =
            request.services.isEmpty
            ? outline.services.filter { !$0.isOrphan && $0.isActive || !request.has(.noOrphans) }
            : try outline.selectedServices(request.services)
        let text: String =
            switch request.verb {
            case .ls: try lsOutput()
            case .volumes: try volumesOutput(of: services)
            case .port: try portOutput(of: containers(of: services))
            case .images: try imagesOutput(of: containers(of: services))
            case .top: try topOutput(of: containers(of: services))
            default: try psOutput(containers(of: services))
            }
        return CommandOutput(text: text)
    }

    private func containers(of services: [ComposeProjectSummary.Service]) throws -> [ServiceContainer] {
        try project.containers(of: services).sorted { name(of: $0) < name(of: $1) }
    }

    private func name(of container: ServiceContainer) -> String {
        outline.containerName(of: container.service, number: container.number)
    }

    private func joinedLines(_ texts: [String]) -> String { texts.map { $0 + "\n" }.joined() }

    /// Returns the value of `--filter KEY=VALUE`, or nil without that option. Throws if the filter has another key.
    private func filterValue(_ key: String) throws(CommandError) -> String? {
        guard let text = request.value(.filter) else { return nil }
        guard text.hasPrefix(key + "=") else {
            throw CommandError("--filter \(text) isn't supported", fix: "use \(key)=VALUE")
        }
        return String(text.dropFirst(key.count + 1))
    }

    // MARK: ps

    private func psOutput(_ all: [ServiceContainer]) throws -> String {
        let format = try ListOutputFormat(request.value(.format), fields: ComposePsRow.fields)
        let states: [String] = request.values(.status) + [try filterValue("status")].compactMap { $0 }
        let shown: [ServiceContainer] = all.filter {
            states.isEmpty ? request.has(.all) || $0.isAlive : states.contains($0.state.rawValue)
        }
        var records: [JSON] = shown.map {
            ComposePsRow(container: $0, outline: outline, isTruncated: isTruncated).json
        }
        if request.has(.all), states.isEmpty || states.contains("running") {
            records += try oneOffRunRecords()
        }
        if request.has(.quiet) { return joinedLines(records.compactMap { $0["ID"].text }) }
        // Always end with a newline, because docker compose prints an empty line if there are no services.
        if request.has(.services) {
            var seen: Set<String> = []
            return records.compactMap { $0["Service"].text }.filter { seen.insert($0).inserted }.joined(
                separator: "\n")
                + "\n"
        }
        return format.formatRecords(
            records,
            defaultColumns: [
                "NAME": "Name", "IMAGE": "Image", "COMMAND": "Command", "SERVICE": "Service",
                "CREATED": "RunningFor", "STATUS": "Status", "PORTS": "Ports",
            ])
    }

    private var isTruncated: Bool { !request.has(.noTrunc) && !request.has(.quiet) }

    private func oneOffRunRecords() throws -> [JSON] {
        let chosen: [WorkloadName] =
            try request.services.isEmpty ? [] : outline.selectedServices(request.services).workloads
        return try project.oneOffRuns().filter { chosen.isEmpty || chosen.contains($0.workload) }.map {
            ComposePsRow.json(of: $0, in: outline, isTruncated: isTruncated)
        }
    }

    // MARK: port, images, volumes, top and ls

    private func portOutput(of all: [ServiceContainer]) throws -> String {
        let index: UInt32 = request.value(.index).flatMap { UInt32($0) } ?? 0
        guard
            let container = all.first(where: {
                $0.state == .running && (index == 0 || $0.number + 1 == index)
            })
        else {
            throw CommandError("service \(request.services[0]) is not running", fix: "see ps -a")
        }
        let parts: [Substring] = (request.command.first ?? "").split(separator: "/")
        let kind: String = parts.dropFirst().first.map(String.init) ?? request.value(.protocol) ?? "tcp"
        let ports: [PortPublication] = container.publications
        guard
            let found = ports.first(where: { "\($0.target)"[...] == parts.first && $0.protocolName == kind })
        else {
            let known: String = ports.map { "\($0.target)/\($0.protocolName)" }.joined(separator: ", ")
            throw CommandError(
                "no port \(parts.first ?? "")/\(kind) for container \(name(of: container))",
                fix: known.isEmpty ? "it publishes no ports" : "it publishes \(known)")
        }
        return found.hostAddress + "\n"
    }

    private func imagesOutput(of all: [ServiceContainer]) throws -> String {
        let format = try ListOutputFormat(
            request.value(.format), fields: ["ID", "ContainerName", "Repository", "Tag", "Size"])
        let store = ImageStore(paths: request.paths)
        let records: [JSON] = all.compactMap { container in
            guard let image = try? ContainerImageName(parsing: container.image),
                let digest = container.spec.images[image] ?? store.image(image)?.digest
            else { return nil }
            let (written, tag): (String, String) = (
                String(image.shortName.prefix { $0 != "@" }), image.tag ?? ""
            )
            return .object([
                "ID": .text(digest), "ContainerName": .text(name(of: container)),
                "Repository": .text(
                    written.hasSuffix(":" + tag) ? String(written.dropLast(tag.count + 1)) : written),
                "Tag": .text(tag),
                "Size": store.image(image, digest: digest).map { .number(Int(clamping: $0.bytes)) } ?? .null,
            ])
        }
        if request.has(.quiet) {
            return joinedLines(
                Set(records.compactMap { $0["ID"].text?.split(separator: ":").last.map(String.init) })
                    .sorted())
        }
        return format.formatRecords(
            records,
            defaultColumns: [
                "CONTAINER": "ContainerName", "REPOSITORY": "Repository", "TAG": "Tag", "IMAGE ID": "ID",
                "SIZE": "Size",
            ], asJSONArray: true)
    }

    private func volumesOutput(of services: [ComposeProjectSummary.Service]) throws -> String {
        let format = try ListOutputFormat(request.value(.format), fields: ["Driver", "Name", "Scope"])
        let others: [String] =
            try project.runner.flatMap { try DomainHosts($0) }?.allHosts().flatMap(\.hostStatus.volumes) ?? []
        let existing = Set(ManagedVolume.all(in: request.paths).map(\.qualifiedName) + others)
        let used: [String] = services.flatMap {
            outline.source == nil
                ? project.specs[$0.workload]?.configurationWithoutPeers?.writableVolumes ?? [] : $0.volumes
        }
        let names: [String] = existing.intersection(used).map(outline.dockerVolumeName(forQualifiedName:))
            .sorted()
        if request.has(.quiet) { return joinedLines(names) }
        let records: [JSON] = names.map {
            .object(["Driver": .text("local"), "Name": .text($0), "Scope": .text("local")])
        }
        return format.formatRecords(records, defaultColumns: ["DRIVER": "Driver", "VOLUME NAME": "Name"])
    }

    private func topOutput(of all: [ServiceContainer]) throws -> String {
        let names: [WorkloadName] = all.filter(\.isAlive).map(\.service).workloads
        let found: [JSON] = try project.queryHosts(
            InstanceProcesses.makeProcessQuery(about: names), about: names)
        let records: [JSON] = found.map { process in
            let owner: ServiceContainer? = all.first {
                $0.spec.workload.description == process["workload"].text
            }
            return process.addingMembers(["service": .text(owner?.service.name ?? "")])
        }
        guard !records.isEmpty else { return "" }
        return try ListOutputFormat(nil, fields: []).formatRecords(
            records,
            defaultColumns: [
                "SERVICE": "service", "#": "instance", "UID": "user", "PID": "pid", "PPID": "parent",
                "CMD": "command",
            ])
    }

    private func lsOutput() throws -> String {
        let format = try ListOutputFormat(request.value(.format), fields: ["Name", "Status", "ConfigFiles"])
        let (pattern, rows): (String?, [WorkloadName: [PsRow]]) = (
            try filterValue("name"), try project.statusRows()
        )
        let identities: [ComposeProjectIdentity] = try KnownProjects(request.paths).all().map(\.identity)
            .sorted {
                $0.name < $1.name
            }
        var records: [JSON] = []
        for identity in identities where pattern.map({ identity.name.contains($0) }) ?? true {
            let other: DeployedComposeProject = project.viewOfOtherProject(identity)
            let shown: [ServiceContainer] = try other.containers(of: other.outline.services, statusRows: rows)
                .filter { request.has(.all) || $0.isAlive }
            guard let source = shown.first?.spec.source else { continue }
            let counts: [String] = Dictionary(grouping: shown, by: \.state.rawValue).map {
                "\($0.key)(\($0.value.count))"
            }
            records.append(
                .object([
                    "Name": .text(identity.name), "Status": .text(counts.sorted().joined(separator: ", ")),
                    "ConfigFiles": .text(source),
                ]))
        }
        if request.has(.quiet) { return joinedLines(records.compactMap { $0["Name"].text }) }
        return format.formatRecords(
            records, defaultColumns: ["NAME": "Name", "STATUS": "Status", "CONFIG FILES": "ConfigFiles"],
            asJSONArray: true)
    }
}
