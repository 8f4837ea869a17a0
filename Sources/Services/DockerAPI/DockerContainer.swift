// An instance of a service, presented as a container of Docker's Engine API. Does no I/O.
//
// Environment variables, command arguments and mounts are omitted so that no response can show them, because they may contain secrets.

import HostSupport
import Identity
import Orders
import Primitives
import Workloads

struct DockerContainer: Equatable {
    enum State: String { case created, running, restarting, exited }

    let slot: Slot
    var state = State.created
    var health: ManagedWorkload.Health.State?
    /// The host on which the instance runs; nil for the local host.
    var host: String?
    /// Identifies the current run: the launcher's process ID on this host, or the spec's version on another host.
    var run = 0
    var restarts = 0
    var exitCode = 0
    /// The creation time, in seconds since 1970.
    var created = 0
    /// When the container started or exited, depending on `state`.
    var since = 0
    var image = ""
    var imageID = ""
    /// The command's first word.
    var program = ""
    /// The labels of the service and of its image, each as `NAME=value`.
    var ownLabels: [String] = []
    var imageLabels: [String] = []
    /// The ports that the image exposes, such as `80/tcp`.
    var exposed: [String] = []
    var published: [PortPublication] = []
    var limits = ResourceLimits()
    /// The address at which the requesting program reaches the container.
    var address = ""

    init(_ slot: Slot) { self.slot = slot }

    var project: String { slot.workload.namespace }
    var network: String { project + "_default" }

    /// The container's ID. As in Docker, the ID changes when the service's labels change. This is needed because proxies reread
    /// labels only when a container starts.
    var id: String { SHA256.hash(Array(([slot.description] + ownLabels).joined(separator: "\0").utf8)).hex }

    var name: String {
        if slot.number == 0, let name = serviceOrImageLabel(forKey: DockerAPINames.nameLabel) { return name }
        return
            "\(project)-\(serviceOrImageLabel(forKey: DockerAPINames.serviceLabel) ?? slot.workload.name)-\(UInt64(slot.number) + 1)"
    }

    /// Returns the instances of the same service on the same host, including this one.
    func sameServiceContainers(in all: [DockerContainer]) -> [DockerContainer] {
        all.filter { $0.slot.workload == slot.workload && $0.host == host }
    }

    /// Returns whether this container and `former` describe the same run of the program. On another host, the run counts as the
    /// same if either the config version or the start time is unchanged. A new config that needs no restart changes only the
    /// version, and a restart of that host's runner changes only the start time.
    func isSameProgramRun(as former: DockerContainer) -> Bool {
        guard host == former.host, restarts <= former.restarts else { return false }
        return run == former.run || host != nil && abs(since - former.since) <= 1
    }

    private func serviceOrImageLabel(forKey key: String) -> String? {
        ownLabels.last { $0.hasPrefix(key + "=") }.map { String($0.dropFirst(key.count + 1)) }
    }

    var labels: [String: String] {
        var labels = [DockerAPINames.serviceLabel: slot.workload.name]
        for label in imageLabels + ownLabels {
            let key = label.prefix { $0 != "=" }
            labels[String(key)] = String(label.dropFirst(key.count + 1))
        }
        labels[DockerAPINames.nameLabel] = nil
        labels[DockerAPINames.portsLabel] = nil
        labels["com.docker.compose.project"] = project
        labels["com.docker.compose.container-number"] = "\(UInt64(slot.number) + 1)"
        labels["com.docker.compose.oneoff"] = "False"
        labels["mesh.workload"] = slot.workload.description
        labels["mesh.host"] = host
        return labels
    }

    /// The container's distinct ports, such as `80/tcp`.
    private var ports: [String] {
        let listed = (serviceOrImageLabel(forKey: DockerAPINames.portsLabel) ?? "").split(separator: " ").map(
            String.init)
        let spelled = (exposed + listed).map { $0.contains("/") ? $0 : $0 + "/tcp" }
        return Set(spelled + published.map(DockerContainer.containerPortAndProtocol))
            .filter { UInt16($0.prefix { $0 != "/" }) != nil }.sorted()
    }

    private static func containerPortAndProtocol(of line: PortPublication) -> String {
        "\(line.target)/\(line.port.protocol)"
    }
}

// MARK: - JSON responses

extension DockerContainer {
    /// Returns the container's entry for `GET /containers/json`.
    func listEntryJSON(at now: Int) -> JSON {
        .object([
            "Id": .text(id), "Names": .list([.text("/" + name)]), "Image": .text(image),
            "ImageID": .text(imageID), "Command": .text(program), "Created": .number(created),
            "State": .text(state.rawValue), "Status": .text(statusText(at: now)),
            "Labels": .objectWithStringValues(labels),
            "Ports": .list(ports.flatMap(portListEntries)), "Mounts": .list([]),
            "HostConfig": .object(["NetworkMode": .text(network)]),
            "NetworkSettings": .object(["Networks": networks]),
        ])
    }

    /// The response to `GET /containers/ID/json`.
    var details: JSON {
        let open = JSON.object(ports.map { JSON.Member(key: $0, value: .object([])) })
        let bindings = JSON.object(ports.map { JSON.Member(key: $0, value: self.portBindingsJSON(of: $0)) })
        return .object([
            "Id": .text(id), "Name": .text("/" + name), "Created": .text(WallTime.rfc3339(seconds: created)),
            "Path": .text(program), "Args": .list([]), "Image": .text(imageID), "State": stateDetails,
            "RestartCount": .number(restarts), "Platform": .text("linux"), "Mounts": .list([]),
            "Config": .object([
                "Hostname": .text(slot.workload.name), "Image": .text(image), "Env": .list([]),
                "Cmd": .list([.text(program)]), "Labels": .objectWithStringValues(labels),
                "Tty": .bool(false),
                "OpenStdin": .bool(false), "ExposedPorts": open,
            ]),
            "HostConfig": .object([
                "NetworkMode": .text(network), "Memory": .number(Int(clamping: limits.memory)),
                "NanoCpus": .number(Int(Int32(clamping: limits.processors)) * 1_000_000),
                "LogConfig": .object(["Type": .text("json-file"), "Config": .object([])]),
            ]),
            "NetworkSettings": .object(["Ports": bindings, "Networks": networks]),
        ])
    }

    private var stateDetails: JSON {
        let never = JSON.text("0001-01-01T00:00:00Z")
        let time = JSON.text(WallTime.rfc3339(seconds: since))
        let facts: JSON = .object([
            "Status": .text(state.rawValue), "Running": .bool(state == .running || state == .restarting),
            "Restarting": .bool(state == .restarting), "Paused": .bool(false), "Dead": .bool(false),
            "OOMKilled": .bool(false), "Pid": .number(0), "ExitCode": .number(exitCode), "Error": .text(""),
            "StartedAt": state == .created ? never : time, "FinishedAt": state == .exited ? time : never,
        ])
        guard let health else { return facts }
        return facts.addingMembers(["Health": .object(["Status": .text(health.rawValue), "Log": .list([])])])
    }

    private func statusText(at now: Int) -> String {
        let duration = DockerContainer.durationText(max(0, now - since))
        switch state {
        case .created: return "Created"
        case .restarting: return "Restarting (\(exitCode))"
        case .exited: return "Exited (\(exitCode)) \(duration) ago"
        case .running:
            return "Up \(duration)"
                + (health.map { $0 == .starting ? " (health: starting)" : " (\($0))" } ?? "")
        }
    }

    private static func durationText(_ seconds: Int) -> String {
        let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")]
        let (size, name) = units.first { seconds >= 2 * $0.0 } ?? (1, seconds == 1 ? "second" : "seconds")
        return "\(seconds / size) \(name)"
    }

    var networkID: String { SHA256.hash(Array(network.utf8)).hex }

    private var networks: JSON {
        let facts: JSON = .object([
            "NetworkID": .text(networkID), "IPAddress": .text(state == .running ? address : ""),
            "Aliases": .list([.text(slot.workload.name)]),
        ])
        return .object([JSON.Member(key: network, value: facts)])
    }

    private func publishedEndpoints(to port: String) -> [(address: JSON, port: Int)] {
        published.filter { DockerContainer.containerPortAndProtocol(of: $0) == port }.map {
            (.text($0.address.map { "\($0)" } ?? "0.0.0.0"), Int($0.port.port))
        }
    }

    private func portBindingsJSON(of port: String) -> JSON {
        let all = publishedEndpoints(to: port).map {
            JSON.object(["HostIp": $0.address, "HostPort": .text("\($0.port)")])
        }
        return all.isEmpty ? .null : .list(all)
    }

    private func portListEntries(of port: String) -> [JSON] {
        let number = port.prefix { $0 != "/" }
        let inner: JSON = .object([
            "PrivatePort": .number(Int(number) ?? 0), "Type": .text(String(port.dropFirst(number.count + 1))),
        ])
        let all = publishedEndpoints(to: port).map {
            inner.addingMembers(["IP": $0.address, "PublicPort": .number($0.port)])
        }
        return all.isEmpty ? [inner] : all
    }
}

extension JSON {
    static func objectWithStringValues(_ texts: [String: String]) -> JSON {
        .object(texts.sorted { $0.key < $1.key }.map { Member(key: $0.key, value: .text($0.value)) })
    }
}
