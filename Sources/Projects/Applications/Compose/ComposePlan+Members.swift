// Implements `network_mode: service:NAME`. Services that share a network namespace become programs of one workload, which is
// named after the service that owns the network.

import Identity
import Primitives
import Workloads

extension ComposeWorkload {
    /// The workload's services, each with its own image.
    package var services: [ComposeWorkload] { members.isEmpty ? [self] : members }
}

extension ComposePlan {
    static func serviceNamedInNetworkMode(of service: ComposeValue) -> String? {
        guard let text = service["network_mode"]?.text, text.hasPrefix("service:") else { return nil }
        return String(text.dropFirst("service:".count))
    }

    mutating func mergeSharedNetworkServices() {
        var moved: [WorkloadName: WorkloadName] = [:]
        var gone: Set<String> = []
        for entry in project.services {
            guard let mode = entry.value["network_mode"],
                ComposePlan.serviceNamedInNetworkMode(of: entry.value) != nil,
                let guest = workloads.first(where: { $0.service == entry.key })
            else { continue }
            gone.insert(entry.key)
            var fate: ComposeKey.Handling
            do throws(ConfigurationError) {
                let service = try resolveAndValidateNetworkOwner(of: entry, joiningWorkload: guest)
                // Skip this service if the service whose network it shares was itself rejected, and so has no workload.
                guard let index = workloads.firstIndex(where: { $0.service == service }) else { continue }
                if project.hasZeroReplicas(entry.key) { continue }
                fate = try ComposePlan.mergeAsAdditionalProgram(guest, into: &workloads[index])
                moved[guest.configuration.workload] = workloads[index].configuration.workload
            } catch { fate = .refused(error.what, fix: error.fix) }
            let finding = ComposeFinding(
                file: mode.source.path, line: mode.line, key: "services.\(entry.key).network_mode", fate: fate
            )
            if let index = findings.firstIndex(where: { $0.key == finding.key }) {
                findings[index] = finding
            } else {
                findings.append(finding)
            }
        }
        guard !gone.isEmpty else { return }
        workloads.removeAll { gone.contains($0.service) }
        for index in workloads.indices {
            ComposePlan.redirectMergedServiceDependencies(of: &workloads[index], mergedInto: moved)
        }
    }

    /// Follows `network_mode: service:NAME` references, and returns the service that owns the shared network. Throws if the
    /// joining service, `guest`, can't run as an additional program in the owner's workload.
    private func resolveAndValidateNetworkOwner(
        of entry: ComposeValue.Entry, joiningWorkload guest: ComposeWorkload
    )
        throws(ConfigurationError)
        -> String
    {
        var (owner, seen) = (entry, Set([entry.key]))
        while let name = ComposePlan.serviceNamedInNetworkMode(of: owner.value) {
            guard let next = project.services.first(where: { $0.key == name }) else {
                throw ConfigurationError(
                    "there is no service \(name), or its profiles aren't enabled",
                    fix: "use an enabled service")
            }
            guard seen.insert(name).inserted else {
                throw ConfigurationError(
                    "the network_mode of \(name) forms a cycle",
                    fix: "give one of the services its own network")
            }
            owner = next
        }
        for key in ["ports", "networks", "hostname", "links", "extra_hosts", "x-mesh"] {
            guard let value = entry.value[key], !value.entries.isEmpty || !value.items.isEmpty else {
                continue
            }
            throw ConfigurationError(
                "\(key) is a network setting, and the network belongs to \(owner.key)",
                fix: "move it to \(owner.key)")
        }
        guard guest.configuration.placement.count == .number(1) || project.hasZeroReplicas(entry.key) else {
            throw ConfigurationError(
                "\(entry.key) runs once in each instance of \(owner.key)",
                fix: "set the number of replicas on \(owner.key)")
        }
        let awaited = StartDependency(workload: guest.configuration.workload, condition: .completed)
        for other in workloads where other.services[0].configuration.needs.contains(awaited) {
            let value = project.root["services"]?[other.service]
            guard value.flatMap(ComposePlan.serviceNamedInNetworkMode) != owner.key else { continue }
            throw ConfigurationError(
                "\(other.service) waits for \(entry.key) to exit, but that service would be part "
                    + "of \(owner.key)",
                fix: "remove network_mode, and connect to \(owner.key) by name instead of localhost")
        }
        return owner.key
    }

    private static func mergeAsAdditionalProgram(_ guest: ComposeWorkload, into owner: inout ComposeWorkload)
        throws(ConfigurationError) -> ComposeKey.Handling
    {
        let image = owner.services[0].configuration.image
        try requireShareableNetwork(of: owner, for: guest)
        var joined = owner
        if joined.members.isEmpty {
            joined.members = [owner]
            var program = try makeProgram(of: owner)
            // Drop the first program's own health check, because the check of the whole workload already covers that program.
            program.health = nil
            joined.configuration.programs = [program]
            joined.configuration.command = []
            joined.configuration.image = ImageSettings()
            joined.configuration.user = .automatic
            joined.build = nil
            joined.configuration.image.hostName = image.hostName
        }
        let own = joined.configuration
        let other = guest.configuration
        let program = try makeProgram(of: guest)
        joined.members.append(guest)
        joined.configuration.programs.append(program)
        joined.configuration.limits = ResourceLimits(together: [own.limits, other.limits])
        joined.configuration.placement.reserve.memory += other.placement.reserve.memory
        joined.configuration.placement.reserve.processors += other.placement.reserve.processors
        joined.configuration.placement.conditions += other.placement.conditions.filter {
            !own.placement.conditions.contains($0)
        }
        joined.configuration.needs += other.needs
        // Choose the restart policy for the merged workload as a whole, which applies once all of its programs have exited. Each
        // program also keeps a restart policy of its own.
        if own.restart != other.restart {
            joined.configuration.restart = [own.restart, other.restart].contains(.always) ? .always : .never
        }
        // Combine the services' `init` settings, because their programs share one init process or all run without one. If any
        // service asks for an init process, all get it.
        joined.configuration.hasInit = own.hasInit == true ? true : other.hasInit ?? own.hasInit
        joined.stopTimeout = [joined.stopTimeout, guest.stopTimeout].compactMap { $0 }.max()
        joined.limits += guest.limits.filter { limit in
            !owner.limits.contains { $0.resource == limit.resource }
        }
        (joined.hostPaths, joined.files) = (joined.hostPaths + guest.hostPaths, joined.files + guest.files)
        joined.grantedPaths += guest.grantedPaths
        joined.configuration.placement.data.exceptions.scratch += other.placement.data.exceptions.scratch
        joined.configuration.placement.data.exceptions.shared += other.placement.data.exceptions.shared
        joined.configuration.placement.data.exceptions.local += other.placement.data.exceptions.local
        if let contradiction = joined.configuration.contradictions().first { throw contradiction.error }
        owner = joined
        let isEarly = other.needs.contains(StartDependency(workload: own.workload, condition: .healthy))
        return .otherwise(
            "runs as the program \(program.name) of \(own.workload): both are updated together, and share "
                + "their limits and log"
                + (isEarly ? "; it starts once \(owner.service) has started, healthy or not" : ""))
    }

    private static func requireShareableNetwork(of owner: ComposeWorkload, for guest: ComposeWorkload)
        throws(ConfigurationError)
    {
        let image = owner.services[0].configuration.image
        guard !image.name.isEmpty else {
            throw ConfigurationError(
                "\(owner.service) runs no image, so network_mode can't share its network",
                fix: "connect to it by name instead of localhost")
        }
        // Reject the merge if the service that owns the network looks like a VPN client. The services that share its network
        // would silently bypass the VPN's tunnel.
        guard !image.volumes.contains(where: { $0.target == "/dev/net/tun" }),
            !image.capabilities.contains(where: { $0.hasSuffix("NET_ADMIN") && !$0.hasPrefix("-") })
        else {
            throw ConfigurationError(
                "\(owner.service) can't change the network, so traffic of \(guest.service) would not pass through its tunnel",
                fix: "run the VPN on the host, or remove NET_ADMIN and /dev/net/tun if there is no tunnel")
        }
        guard guest.configuration.httpPorts.isEmpty else {
            throw ConfigurationError(
                "\(guest.service) declares http ports, but its network belongs to \(owner.service)",
                fix: "move serves and accepts to the x-mesh of \(owner.service)")
        }
    }

    private static func makeProgram(of service: ComposeWorkload) throws(ConfigurationError) -> WorkloadProgram
    {
        let own = service.configuration
        var program = WorkloadProgram(
            name: try ConfigurationGrammar.validateProgramName(own.workload.name), command: own.command)
        program.image = own.image
        program.user = own.user
        program.restart = own.restart
        program.health = own.health
        program.environment = own.image.environment
        program.directory = own.image.directory.isEmpty ? nil : own.image.directory
        program.image.environment = []
        program.image.directory = ""
        program.image.hostName = ""
        return program
    }

    /// Redirects dependencies on a merged service to the workload that now contains it. Dependencies within a workload become the
    /// start order of its programs.
    private static func redirectMergedServiceDependencies(
        of workload: inout ComposeWorkload, mergedInto moved: [WorkloadName: WorkloadName]
    ) {
        var configuration = workload.configuration
        defer { workload.configuration = configuration }
        // Skip the first member, which is the service that owns the shared network. Any dependency of that service on the
        // services that share its network is dropped. Docker rejects such a dependency as a cycle.
        for (index, member) in workload.members.enumerated().dropFirst() {
            let inner = member.configuration.needs.filter { moved[$0.workload] == configuration.workload }
            configuration.programs[index].needs =
                [.init(name: configuration.programs[0].name, isCompleted: false)]
                + inner.map { .init(name: $0.workload.name, isCompleted: $0.condition == .completed) }
        }
        var needs: [StartDependency] = []
        for need in configuration.needs {
            let target = moved[need.workload] ?? need.workload
            guard target != configuration.workload else { continue }
            if let index = needs.firstIndex(where: { $0.workload == target }) {
                if need.condition != .started { needs[index].condition = need.condition }
            } else {
                needs.append(StartDependency(workload: target, condition: need.condition))
            }
        }
        configuration.needs = needs
    }
}

extension ComposeValue {
    /// Returns the project with each `network_mode: container:NAME` that refers to one of its services rewritten as `service:NAME`.
    func resolvingContainerNames(ofProject project: String) -> ComposeValue {
        guard var services = self["services"] else { return self }
        let all: [Entry] = services.entries
        for entry in all {
            guard let mode = entry.value["network_mode"], let text = mode.text, text.hasPrefix("container:"),
                let owner = all.first(where: { other in
                    let names: [String] =
                        other.value["container_name"]?.text.map { [$0] }
                        ?? ["-", "_"].map { [project, other.key, "1"].joined(separator: $0) }
                    return names.contains { text == "container:" + $0 }
                })
            else { continue }
            let named: ComposeValue = mode.withContent(.text("service:" + owner.key, isPlain: false))
            services = services.settingEntry(
                entry.key, to: entry.value.settingEntry("network_mode", to: named))
        }
        return settingEntry("services", to: services)
    }
}
