// Collects the facts that a host reports to the other hosts of its domain: its volumes and keys, and why it can't run a workload.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension PlacementContext {
    func collectLocalHostState(
        _ supervisor: InstanceSupervisor, _ uses: VolumeLastUseTracker, at now: MonotonicTime
    )
        -> HostPlacer.LocalHostState
    {
        if let due = store?.nextCheckAt, due <= now {
            rescanLocalHostState(at: now)
            frozenReaders.markFrozenFileDirectories(supervisor: supervisor, context: self)
            for name in Set(supervisor.kept.keys.map(\.workload)) {
                refreshVolumeWriteStatus(of: name, supervisor)
            }
        }
        var facts = facts
        if isShuttingDown { facts.duty = .drained }
        for name in ownNames { facts.obstacles[name] = "the host runs a local workload with the same name" }
        facts.details.own = ownNames.filter { !IdentityPattern.meshOwn.matches($0) }
        // As soon as a workload is due to run on this host, report its volumes as present here.
        for entry in supervisor.kept.values where entry.placement.scope == .domain && entry.isWanted {
            facts.volumes.formUnion(entry.spec.volumes)
        }
        let running = supervisor.kept.values.filter { $0.phase.process != nil }
        facts.details.volumeTimes = uses.lastUseTimes(
            of: facts.volumes, inUse: Set(running.flatMap(\.spec.volumes)))
        // A host that has just connected reports its instances immediately, but doesn't decide where workloads run until it has
        // received the other hosts' statuses.
        facts.isNewcomer = !hasSyncedDomainState(at: now)
        return facts
    }

    /// Rescans volumes, keys, images and programs, which may have been installed or removed.
    private func rescanLocalHostState(at now: MonotonicTime) {
        store?.nextCheckAt = now + Limits.obstacleDuration
        facts.details.operates = PlacementContext.operatorKeyNamePatterns(paths.withCurrentDomain)
        VolumeLastUseTracker.addVolumesToHostState(paths, into: &facts)
        refreshVolumeLineages()
        facts.details.syncStatuses = syncPolicies.statuses
        facts.details.lacksFUSE = access("/dev/fuse", R_OK | W_OK) != 0
        (facts.details.imagesOf, facts.details.needsRegistry) = ([], [])
        let specs: [WorkloadSpec] = orders.values.compactMap(\.order.spec)
        for spec in specs {
            facts.obstacles[spec.workload] = ineligibilityReason(for: spec)
            refreshImageAvailability(of: spec)
        }
        facts.details.filesOf = namespacesWithProjectFiles(specs)
    }

    /// Notes in the status whether this host has the spec's images.
    func refreshImageAvailability(of spec: WorkloadSpec) {
        facts.details.imagesOf.remove(spec.workload)
        facts.details.needsRegistry.remove(spec.workload)
        let names: [ContainerImageName] = spec.imageNames
        let missing: [ContainerImageName] = names.filter { spec.storedImage($0, paths) == nil }
        let isForeign = { (name: ContainerImageName) in
            spec.imageOrigins[name.fullName]?.hasVariant(forArchitecture: ImageArchitecture.own) == true
        }
        if missing.contains(where: isForeign) {
            facts.details.needsRegistry.insert(spec.workload)
        } else if !names.isEmpty, missing.isEmpty {
            facts.details.imagesOf.insert(spec.workload)
        }
    }

    func refreshVolumeWriteStatus(of name: WorkloadName, _ supervisor: InstanceSupervisor) {
        if supervisor.instances(of: name).contains(where: { $0.spec.writesToHostStorage(paths: paths) }) {
            facts.volumeWriters.insert(name)
        } else {
            facts.volumeWriters.remove(name)
        }
    }

    /// Returns the patterns of the workload names that an operator key on this host may deploy.
    private static func operatorKeyNamePatterns(_ paths: MeshPaths) -> [String] {
        if access(paths.rootKeyFile, F_OK) == 0 {
            return [IdentityPattern(namespace: .any, name: .any).description]
        }
        let bytes = [paths.policyKeyDirectory, paths.policyDirectory].lazy.compactMap {
            FileBytes.read(
                $0 + "/placement.cert", limit: Limits.certificateBytesMaximum + 1, followsLink: false)
        }.first
        guard let bytes, let certificate = try? Certificate(canonical: bytes), certificate.kind == .placement
        else { return [] }
        return certificate.contents.names.map(\.description)
    }

    /// Copies the history of each local volume's data into the status that this host reports. Also tells `leases` which volumes
    /// are blocked from use here, so that this host gives up the failover leases for those volumes.
    func refreshVolumeLineages() {
        let lineages: [String: VolumeIdentityRecord] = VolumeLastUseTracker.readLineageRecords(paths)
        guard lineages != facts.details.lineages else { return }
        facts.details.lineages = lineages
        isOutdated = true
        let held = Set(lineages.filter { $0.value.hold != nil }.keys)
        if held != leases.heldVolumes { (leases.heldVolumes, leases.isOutdated) = (held, true) }
    }

    /// Some volumes of `spec` don't tie the workload to a host. For each such volume, returns the hosts that store it for other
    /// workloads of the same namespace.
    func homeHostsOfUnpinnedVolumes(of spec: WorkloadSpec) -> [String: Set<String>] {
        let owners = works.values.filter {
            !$0.homeHost.isEmpty && $0.workload.namespace == spec.workload.namespace
                && $0.workload != spec.workload
        }
        guard !owners.isEmpty else { return [:] }
        var homes: [String: Set<String>] = [:]
        for volume in spec.volumesNotPinningHost {
            for owner in owners where owner.volumes.contains(volume) {
                homes[volume, default: []].insert(owner.homeHost)
            }
        }
        return homes
    }

    /// Returns whether the deployment order is meant for a removed host that had the same name as this host.
    func refersToRemovedHostOfSameName(_ order: PlacementOrder) -> Bool {
        PlacementContext.issuerCertificate(paths).map {
            order.isForEarlierHostWithSameName(currentIssuerKeyID: $0.signingKey.keyID)
        }
            ?? false
    }

    // MARK: Project files, which the agent fetches (`ProjectArchiveTransfer`)

    /// Returns whether this host mounts the user's original project directory. If that directory is removed, this host falls back
    /// to the files captured by `mesh apply`, like the other hosts.
    func mountsOriginalProjectDirectory(_ files: ArchivedProjectDirectory) -> Bool {
        files.host == host && !FileBytes.entryNames(inDirectory: files.path).isEmpty
    }

    func refreshOriginalDirectoryUse(of spec: WorkloadSpec) {
        if spec.projectDirectories.contains(where: mountsOriginalProjectDirectory) {
            facts.withLiveFiles.insert(spec.workload)
        } else {
            facts.withLiveFiles.remove(spec.workload)
        }
    }

    /// Returns the namespaces whose most recently applied project files are on this host.
    func namespacesWithProjectFiles(_ specs: [WorkloadSpec]) -> Set<String> {
        Set(
            AppliedConfigArchiveReference.latestArchivesByNamespace(in: specs).filter {
                access(paths.projectArchivePath($0.value.digest), F_OK) == 0
            }.keys)
    }
}

extension Limits {
    /// How often a host checks that it has the programs and files that workloads need in order to run.
    static let obstacleDuration = MonotonicTime.Duration.seconds(10)
}
