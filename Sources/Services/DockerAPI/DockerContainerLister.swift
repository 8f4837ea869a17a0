// Lists the containers of one project on all hosts, as this host's runner knows them. Data of other namespaces is filtered out here.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct DockerContainerLister {
    let namespace: String
    /// The instance directory of the requesting workload.
    let instanceDirectory: String
    let paths: MeshPaths

    /// Returns the containers, waiting for a runner that is restarting. If the runner doesn't receive the domain's state in time,
    /// the containers of other hosts may be missing.
    func listContainersWaitingForRunner() throws(CommandError) -> [DockerContainer] {
        let start = MonotonicTime.millisecondsExcludingSuspend()
        while case let waited = MonotonicTime.millisecondsExcludingSuspend() - start, waited < 15_000 {
            if let found = try? listContainers(requiringDomainState: waited < 5_000) { return found }
            usleep(100_000)
        }
        throw CommandError("mesh-runner is not responding", fix: "try again, or see mesh ps on the host")
    }

    /// Returns the project's containers, or nil if this host's runner isn't running. If `needsDomain` is true, also returns nil
    /// until the runner has read the state that the domain's hosts share.
    func listContainers(requiringDomainState needsDomain: Bool = true) throws -> [DockerContainer]? {
        guard let runner = try RunnerClient(paths) else { return nil }
        var found: [Slot: DockerContainer] = [:]
        for kept in try runner.listInstances() where kept.workload.namespace == namespace {
            found[kept.slot] = makeLocalContainerWithStartTime(for: kept)
        }
        var works = try DomainHosts(own: runner).placedWorkloads().works
        var ownHost: String?
        if let domain = try DomainHosts(runner) {
            let list = try domain.placedWorkloads()
            ownHost = list.host
            let hosts = try domain.allHosts()
            guard list.isHeard || !needsDomain else { return nil }
            works += list.works
            for host in hosts where host.isAlive && host.hostStatus.host != list.host {
                for container in containers(of: host.hostStatus)
                where found[container.slot]?.state != .running {
                    found[container.slot] = container
                }
            }
        }
        let named = Set(found.keys.map(\.workload))
        for work in works where work.workload.namespace == namespace && !named.contains(work.workload) {
            var absent = DockerContainer(Slot(work.workload))
            absent.state = work.shouldRun ? .created : .exited
            found[absent.slot] = absent
        }
        let table = try? FileContent.read(instanceDirectory + "/" + MeshPaths.addressesName, atMost: 16 << 20)
        let addresses = table.flatMap { try? VirtualAddressTable(canonical: $0) }
        return found.values.sorted { $0.slot < $1.slot }.map {
            addingDeploymentDetails(to: $0, addresses: addresses, localHost: ownHost)
        }
    }

    private func makeLocalContainerWithStartTime(for kept: ManagedWorkload) -> DockerContainer {
        var container = DockerContainerLister.makeContainer(fromInstance: kept)
        // Take the start time from the launch record, because the duration that the runner reports is reset when the runner restarts.
        let directory =
            paths.managedWorkloadDirectory(kept.workload)
            + (kept.number == 0 ? "" : ".\(UInt64(kept.number) + 1)")
        if container.state == .running, let launch = FileStatus(directory + "/launch") {
            container.since = launch.modified
        }
        return container
    }

    /// Returns the containers of another host, from its status. A host of an earlier release reports which instances it runs, but
    /// not their full details.
    private func containers(of status: HostStatus) -> [DockerContainer] {
        let now = WallTime.current()
        let told = (status.details.instances ?? []).filter { $0.slot.workload.namespace == namespace }
        let slots = Set(told.map(\.slot))
        let claimed = status.assignments.filter {
            $0.key.workload.namespace == namespace && !slots.contains($0.key)
        }
        return
            (told.map {
                DockerContainerLister.makeContainer(fromInstance: $0.makeManagedWorkloadRow(at: now))
            }
            + claimed.map(DockerContainerLister.makeContainer))
            .map {
                var container = $0
                container.host = status.host
                container.run = Int(truncatingIfNeeded: status.assignments[container.slot]?.version ?? 0)
                return container
            }
    }

    private static func makeContainer(fromInstance kept: ManagedWorkload) -> DockerContainer {
        var container = DockerContainer(kept.slot)
        container.state =
            switch kept.state {
            case .running, .ending: .running
            case .waiting: kept.lastEnd.isEmpty ? .created : .restarting
            case .ended, .stopped: .exited
            }
        container.run = Int(kept.process)
        container.restarts = Int(clamping: kept.restarts)
        container.since =
            WallTime.currentSeconds() - (kept.state == .waiting ? 0 : Int(kept.duration.seconds))
        if container.state == .running {
            container.health = kept.health?.state
        } else {
            container.exitCode = parseExitCode(kept.lastEnd)
        }
        return container
    }

    /// Parses the exit code from a `last_end` text of `mesh ps --json`. Returns 128 plus the number for a signal, 0 for an empty
    /// text, and 1 for any other text.
    static func parseExitCode(_ end: String) -> Int {
        for (prefix, base) in [("exit code ", 0), ("signal ", 128)] where end.hasPrefix(prefix) {
            return UInt8(end.dropFirst(prefix.count).prefix(while: \.isNumber)).map { base + Int($0) } ?? 1
        }
        return end.isEmpty ? 0 : 1
    }

    private static func makeContainer(for slot: Slot, fromAssignment claim: HostStatus.InstanceAssignment)
        -> DockerContainer
    {
        var container = DockerContainer(slot)
        let signs = claim.flags
        if claim.standing == .completed {
            (container.state, container.exitCode) = (.exited, signs.contains(.succeeded) ? 0 : 1)
        } else if signs.contains(.started) || claim.standing == .ending {
            container.state = .running
            container.health =
                signs.contains(.unhealthy) ? .unhealthy : signs.contains(.healthy) ? .healthy : .starting
        } else if signs.contains(.ended) {
            container.state = .restarting
            container.exitCode = 1
        }
        return container
    }

    /// Returns `bare` with more details filled in, from the workload's stored deployment and from its image.
    private func addingDeploymentDetails(
        to bare: DockerContainer, addresses: VirtualAddressTable?, localHost ownHost: String?
    )
        -> DockerContainer
    {
        var container = bare
        let name = container.slot.workload
        // A service that isn't in the requesting workload's address table has no address.
        container.address = addresses?.address(of: name).map { "\(IPAddress(v4: $0))" } ?? ""
        let order = DeploymentOrderScope.allCases.lazy.compactMap {
            DeploymentOrderDiskReader.readDeploymentOrder(
                forKey: PlacementOrder.storeKey(of: name), scope: $0, in: paths)
        }.first { $0.spec != nil }
        container.created = order.map { Int($0.issuedAt.seconds) } ?? container.since
        if container.since == 0 { container.since = container.created }
        guard let spec = order?.spec ?? WorkloadSpec.storedSpec(of: name, in: paths),
            let config = spec.readConfiguration()
        else {
            return container
        }
        if let addresses, !container.address.isEmpty,
            let own = spec.instanceAddressInfo(forSlot: container.slot.number, on: container.host ?? ownHost)
        {
            let address: UInt32 = VirtualAddressTable.preferredAddress(
                name, instance: own.tag, domain: addresses.domain, in: addresses.range)
            container.address = "\(IPAddress(v4: address))"
        }
        let imageName = try? ContainerImageName(parsing: config.image.name)
        let image = imageName.flatMap { ImageStore(paths: paths).image($0) }
        if spec.health == nil, container.host != nil { container.health = nil }
        container.image = config.image.name
        container.limits = config.limits
        container.imageID = imageName.flatMap { spec.images[$0] } ?? image?.digest ?? ""
        let entrypoint = config.image.entrypoint.isEmpty ? image?.entrypoint ?? [] : config.image.entrypoint
        container.program = (entrypoint + config.command + (image?.command ?? [])).first { !$0.isEmpty } ?? ""
        container.ownLabels = spec.labels
        container.imageLabels = image?.labels ?? []
        container.exposed = image?.ports ?? []
        container.published = config.publish + spec.published
        return container
    }
}
