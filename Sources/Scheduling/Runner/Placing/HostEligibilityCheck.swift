// Finds the reason, other than capacity, why this host can't run a workload.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct HostEligibilityCheck {
    private let placing: PlacementContext
    private let devices: CDIDeviceCache
    private var host: String { placing.host }
    private var paths: MeshPaths { placing.paths }

    init(_ placing: PlacementContext, _ devices: CDIDeviceCache) {
        self.placing = placing
        self.devices = devices
    }

    /// Returns why this host can't run the spec, or nil if it can.
    func ineligibilityReason(for spec: WorkloadSpec) -> String? {
        guard placing.names.contains(where: { $0.matches(spec.workload) }) else {
            return "the host wasn't invited to run \(spec.workload) (mesh invite --may-run)"
        }
        guard !spec.isOutline else { return "the host has no key for the workload's secrets yet" }
        if let obstacle = unpinnedVolumeProblem(for: spec) ?? mountIneligibilityReason(for: spec)
            ?? previousMachineVolumeProblem(for: spec)
            ?? missingProjectFilesProblem(for: spec) ?? spec.platformMismatchReason
        {
            return obstacle
        }
        if spec.placement.data.sync.isEnabled, !spec.volumes.isEmpty, access("/dev/fuse", R_OK | W_OK) != 0 {
            return "sync needs access to /dev/fuse (as root: modprobe fuse && chmod 666 /dev/fuse)"
        }
        for path in spec.paths where spec.requiresHostPath(path) {
            if case .described? = try? HostDevice(parsing: path) {
                if let obstacle = devices.unavailabilityReason(ofDevice: path, paths) { return obstacle }
            } else if access(path.hasPrefix("/") ? path : "\(spec.directory)/\(path)", F_OK) != 0 {
                return "\(path) does not exist"
            }
        }
        if let address = PublishedAddressCheck.firstAddressMissingOnThisHost(for: spec) {
            return "the host has no address \(address)"
        }
        // Skip the check for mesh's built-in workloads, because their programs are installed next to `mesh-runner`.
        guard !spec.programs.isEmpty, !IdentityPattern.meshOwn.matches(spec.workload) else { return nil }
        guard access(spec.directory, X_OK) == 0 else { return "directory \(spec.directory) does not exist" }
        let search = spec.inheritedEnvironment.last { $0.hasPrefix("PATH=") }?.dropFirst(5) ?? "/usr/bin:/bin"
        for program in spec.programs {
            let places =
                program.contains("/")
                ? [program.hasPrefix("/") ? program : "\(spec.directory)/\(program)"]
                : search.split(separator: ":").map { "\($0)/\(program)" }
            guard places.contains(where: { access($0, X_OK) == 0 }) else {
                return "program \(program) not found"
            }
        }
        return nil
    }

    /// Returns a reason to run the workload elsewhere if all its volumes are on one other host, although the workload isn't
    /// pinned to any host. Returns nil if placement rules or required paths might prevent the workload from running on that other
    /// host.
    private func unpinnedVolumeProblem(for spec: WorkloadSpec) -> String? {
        guard spec.placement.home.isEmpty, spec.placement.conditions.isEmpty,
            spec.placement.count != .eachHost,
            spec.paths.isEmpty, case let homes = placing.homeHostsOfUnpinnedVolumes(of: spec),
            case let hosts = Set(homes.values.joined()),
            let home = hosts.first, hosts.count == 1, home != host
        else { return nil }
        return "\(homes.keys.sorted().joined(separator: ", ")) is on \(home)"
    }

    /// Returns why a spec's mounts prevent it from running on this host, or nil if they don't.
    private func mountIneligibilityReason(for spec: WorkloadSpec) -> String? {
        for mount in spec.mounts {
            guard let origin = mount.origin else { continue }
            if mount.pinsWorkloadToHost, origin.host != host {
                return "\(mount.displayName) stays on \(origin.host)"
            }
            let volume: String = spec.qualifiedName(ofVolume: mount.volume)
            if mount.role == .data, origin.host == host, !origin.isOptional, spec.placement.home == host,
                placing.facts.details.lineages?[volume] == nil,
                access("\(paths.volumesDirectory)/\(volume)", F_OK) != 0,
                access(origin.path, F_OK) != 0, spec.placement.data.epoch == 0
            {
                return "\(origin.path) does not exist"
            }
        }
        // Refuse to run a workload whose deployment lacks its list of mounts. A host of an earlier release drops the list when it
        // signs a deployment. The paths in the config can't replace the list, because they may no longer hold the data.
        guard spec.mounts.isEmpty, !spec.volumes.isEmpty,
            let named = spec.decodedConfiguration?.namedVolumes(),
            spec.volumes.contains(where: {
                !named.contains($0) && placing.facts.details.lineages?[$0]?.location.isEmpty != false
            })
        else { return nil }
        return "a host with an older release signed the deployment order without its mounts; apply it again"
    }

    /// Returns a reason not to start a workload that was deployed to a previous machine with this host's name, because the
    /// workload would start with an empty volume here. This check is for deployments that don't identify the machine, such as
    /// those made by release 0.2.0. `VolumeDirectoryVerifier` handles the others.
    private func previousMachineVolumeProblem(for spec: WorkloadSpec) -> String? {
        guard spec.placement.home == host, spec.placement.data.homeMachine == 0,
            let volume = spec.volumes.first(where: { !placing.facts.volumes.contains($0) }),
            let order = placing.currentDeploymentOrder(of: spec.workload),
            predatesJoiningDomain(order.issuedAt)
        else { return nil }
        return
            "\(volume) was on a previous machine with this name (run mesh volume restore here,"
            + " or start without the volume: mesh rm \(spec.workload), then mesh apply)"
    }

    private func predatesJoiningDomain(_ time: WallTime) -> Bool {
        if let removal = placing.orders[PlacementOrder.storeKey(ofHost: host)]?.order,
            placing.refersToRemovedHostOfSameName(removal),
            time <= removal.issuedAt
        {
            return true
        }
        // Also compare `time` with the time at which this host joined. The stored removal of the previous machine with this name
        // isn't enough, because any later change to this host's labels or scheduling status overwrites it.
        let file = FileBytes.read(
            paths.withCurrentDomain.knownHostsFile, limit: Limits.hostsFileBytesMaximum, followsLink: false)
        guard let joined = file.flatMap({ try? KnownHosts(canonical: $0) })?.hosts[host]?.firstSeen else {
            return false
        }
        return time + Limits.peerClockSkew < joined
    }

    private func missingProjectFilesProblem(for spec: WorkloadSpec) -> String? {
        spec.projectDirectories.first {
            access(paths.unpackedProjectDirectory($0.digest), F_OK) != 0
                && !placing.mountsOriginalProjectDirectory($0)
        }
        .map { "the files of ./\($0.relativePath) have not reached the host yet" }
    }
}
