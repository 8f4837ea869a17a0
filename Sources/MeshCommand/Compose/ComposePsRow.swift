// A container's row in `mesh compose ps`, with docker's fields.

import AgentLogic
import Deployments
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct ComposePsRow {
    static let fields: [String] = [
        "ID", "Name", "Names", "Image", "Command", "Project", "Service", "Number", "State", "Status",
        "Health", "ExitCode", "RunningFor", "Ports", "Publishers", "Labels", "Networks", "Mounts",
    ]

    let container: ServiceContainer
    let outline: ComposeProjectSummary
    let isTruncated: Bool

    var json: JSON {
        let name: String = outline.containerName(of: container.service, number: container.number)
        let ports: [PortPublication] = container.publications
        let publishers: [JSON] = ports.map {
            .object([
                "URL": .text($0.address?.description ?? "0.0.0.0"), "TargetPort": .number(Int($0.target)),
                "PublishedPort": .number(Int($0.port.port)), "Protocol": .text($0.protocolName),
            ])
        }
        let bindings: [String] = ports.map { "\($0.hostAddress)->\($0.target)/\($0.protocolName)" }
        return .object([
            "ID": .text(isTruncated ? String(container.id.prefix(12)) : container.id),
            "Name": .text(name),
            "Names": .text(name),
            "Image": .text(container.image),
            "Command": .text(command),
            "Project": .text(outline.name),
            "Service": .text(container.service.name),
            "Number": .number(Int(container.number) + 1),
            "State": .text(container.state.rawValue),
            "Status": .text(status),
            "Health": .text(health),
            "ExitCode": .number(Int(exitCode)),
            "RunningFor": .text(age + " ago"),
            "Ports": .text(bindings.joined(separator: ", ")),
            "Publishers": .list(publishers),
            "Labels": .text(labels.joined(separator: ",")),
            "Networks": .text(container.spec.networks.map(\.network).joined(separator: ",")),
            "Mounts": .text(mounts.joined(separator: ",")),
        ])
    }

    static func json(of run: OneOffRun, in outline: ComposeProjectSummary, isTruncated: Bool) -> JSON {
        let service: String =
            outline.services.first { $0.workload == run.workload }?.name ?? run.workload.name
        let name: String = "\(outline.name)-\(service)-run-\(run.id.prefix(12))"
        let age: String = ageText(seconds: UInt64(clamping: WallTime.currentSeconds() - run.startedAt))
        let labels: [String] = ["oneoff=True", "project=\(outline.name)", "service=\(service)"]
        return .object([
            "ID": .text(isTruncated ? String(run.id.prefix(12)) : run.id), "Name": .text(name),
            "Names": .text(name),
            "Image": .text(run.image), "Command": .text(""), "Project": .text(outline.name),
            "Service": .text(service),
            "Number": .number(0), "State": .text("running"), "Status": .text("Up " + age),
            "Health": .text(""),
            "ExitCode": .number(0), "RunningFor": .text(age + " ago"), "Ports": .text(""),
            "Publishers": .list([]),
            "Labels": .text(labels.map { "com.docker.compose." + $0 }.joined(separator: ",")),
            "Networks": .text(""),
            "Mounts": .text(
                run.volumes.map(outline.dockerVolumeName(forQualifiedName:)).joined(separator: ",")),
        ])
    }

    private func shortened(_ text: String, to width: Int) -> String {
        isTruncated && text.count > width ? String(text.prefix(width - 1)) + "…" : text
    }

    private var command: String {
        let configuration: WorkloadConfiguration? = container.spec.configurationWithoutPeers
        let words: [String] = (configuration?.image.entrypoint ?? []) + (configuration?.command ?? [])
        let line: String = words.map { $0.contains(" ") ? "'\($0)'" : $0 }.joined(separator: " ")
        return JSON.text(shortened(line, to: 20)).description
    }

    private var labels: [String] {
        let own: [String] = [
            "container-number=\(Int(container.number) + 1)", "oneoff=False", "project=\(outline.name)",
            "service=\(container.service.name)",
        ]
        return container.service.labels + own.map { "com.docker.compose." + $0 }
    }

    private var mounts: [String] {
        (container.spec.configurationWithoutPeers?.image.volumes ?? []).compactMap { volume -> String? in
            switch volume.source {
            case .named(let name): outline.dockerVolumeName(forQualifiedName: "\(outline.namespace)/\(name)")
            case .path(let path): path
            case .memory: nil
            }
        }.map { shortened($0, to: 15) }
    }

    private var health: String {
        container.state == .running ? container.instance?.health?.state.rawValue ?? "" : ""
    }

    private var exitCode: Int32 { container.state == .running ? 0 : container.instance?.exitCode ?? 0 }

    private var status: String {
        switch container.state {
        case .running where health.isEmpty: "Up \(age)"
        case .running: "Up \(age) (\(health == "starting" ? "health: starting" : health))"
        case .exited: "Exited (\(exitCode)) \(age) ago"
        case .restarting: "Restarting (\(exitCode))"
        case .created: "Created"
        case .dead: "Dead"
        }
    }

    private var age: String {
        ComposePsRow.ageText(seconds: (container.instance?.duration.milliseconds ?? 0) / 1_000)
    }

    private static func ageText(seconds: UInt64) -> String {
        let units: [(seconds: UInt64, name: String)] = [(86_400, "days"), (3_600, "hours"), (60, "minutes")]
        guard let unit = units.first(where: { seconds >= 2 * $0.seconds }) else {
            return seconds == 0 ? "Less than a second" : seconds == 1 ? "1 second" : "\(seconds) seconds"
        }
        return "\(seconds / unit.seconds) \(unit.name)"
    }
}

extension PortPublication {
    var protocolName: String { port.protocol == .udp ? "udp" : "tcp" }

    var hostAddress: String {
        (address.map { $0.isIPv4 ? "\($0)" : "[\($0)]" } ?? "0.0.0.0") + ":\(port.port)"
    }
}
