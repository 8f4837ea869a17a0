// The facts that a host of a domain tells the others: its volumes and keys, and why it can't run a workload.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

extension Placing {
    func domainFacts(_ supervisor: InstanceSupervisor, _ uses: VolumeUses, at now: MonotonicTime)
        -> HostPlacer.Facts
    {
        if let due = store?.nextCheckAt, due <= now {
            look(at: now)
            markFrozenDirectories(supervisor)
            for name in Set(supervisor.kept.keys.map(\.workload)) { noteVolumes(of: name, supervisor) }
        }
        var facts = facts
        if isShuttingDown { facts.duty = .drained }
        for name in ownNames { facts.obstacles[name] = "it runs one of its own by that name" }
        facts.details.own = ownNames.filter { !IdentityPattern.meshOwn.matches($0) }
        // A volume is there with the first start of its workload.
        for entry in supervisor.kept.values where entry.placement.scope == .domain && entry.isWanted {
            facts.volumes.formUnion(entry.spec.volumes)
        }
        let running = supervisor.kept.values.filter { $0.phase.process != nil }
        facts.details.volumeTimes = uses.times(
            of: facts.volumes, inUse: Set(running.flatMap(\.spec.volumes)))
        // Others hear at once of its instances, and that it lives; it decides once it has heard them.
        facts.isNewcomer = !isHeard(at: now)
        return facts
    }

    /// Programs may have been installed or removed.
    private func look(at now: MonotonicTime) {
        store?.nextCheckAt = now + Limits.obstacleDuration
        facts.details.operates = Placing.operatedNames(paths.withDomain)
        VolumeUses.survey(paths, into: &facts)
        noteLineages()
        (facts.details.imagesOf, facts.details.needsRegistry) = ([], [])
        let specs: [WorkloadSpec] = orders.values.compactMap(\.order.spec)
        for spec in specs {
            facts.obstacles[spec.workload] = obstacle(to: spec)
            let names: [ImageName] = spec.imageNames
            let missing: [ImageName] = names.filter { spec.storedImage($0, paths) == nil }
            let isForeign = { (name: ImageName) in
                spec.imageOrigins[name.full]?.hasOtherImage(for: ImageProcessor.own) == true
            }
            if missing.contains(where: isForeign) {
                facts.details.needsRegistry.insert(spec.workload)
            } else if !names.isEmpty, missing.isEmpty {
                facts.details.imagesOf.insert(spec.workload)
            }
        }
        facts.details.filesOf = namespacesWithFiles(specs)
    }

    func noteVolumes(of name: WorkloadName, _ supervisor: InstanceSupervisor) {
        if supervisor.instances(of: name).contains(where: { $0.spec.writesVolumes(paths) }) {
            facts.volumeWriters.insert(name)
        } else {
            facts.volumeWriters.remove(name)
        }
    }

    /// Reads the pressure, and notices changes of the volumes' records.
    func measure(at now: MonotonicTime) {
        guard store != nil, measuresAt <= now else { return }
        measuresAt = now + Limits.heartbeatInterval / 2
        if case let stamp = VolumeUses.watchedPaths(paths).map(ChangeStamp.init), stamp != volumesStamp {
            volumesStamp = stamp
            store?.nextCheckAt = now
            isOutdated = true
        }
        pressure.note(PressureWatch.Reading(of: paths), at: now)
        if facts.details.pressure != pressure.pressure {
            facts.details.pressure = pressure.pressure
            isOutdated = true
        }
    }

    /// Why this host can't run the spec, whatever room it has.
    func obstacle(to spec: WorkloadSpec) -> String? {
        guard names.contains(where: { $0.matches(spec.workload) }) else {
            return "it wasn't invited to run \(spec.workload) (mesh invite --may-run)"
        }
        guard !spec.isOutline else { return "it has no key to its secrets yet" }
        if let obstacle = obstacle(ofUntied: spec) ?? obstacle(ofMounts: spec) ?? obstacle(ofInherited: spec)
            ?? obstacle(ofProjectFiles: spec) ?? spec.obstacleOfPlatform
        {
            return obstacle
        }
        for path in spec.paths where spec.needs(path: path) {
            if case .described? = try? Device(parsing: path) {
                if let obstacle = devices.obstacle(to: path, paths) { return obstacle }
            } else if access(path.hasPrefix("/") ? path : "\(spec.directory)/\(path)", F_OK) != 0 {
                return "\(path) isn't there"
            }
        }
        if let address = PublishedAddresses.missing(for: spec) { return "it has no address \(address)" }
        // mesh's own programs lie beside this one.
        guard !spec.programs.isEmpty, !IdentityPattern.meshOwn.matches(spec.workload) else { return nil }
        guard access(spec.directory, X_OK) == 0 else { return "the directory \(spec.directory) isn't there" }
        let search = spec.inheritedEnvironment.last { $0.hasPrefix("PATH=") }?.dropFirst(5) ?? "/usr/bin:/bin"
        for program in spec.programs {
            let places =
                program.contains("/")
                ? [program.hasPrefix("/") ? program : "\(spec.directory)/\(program)"]
                : search.split(separator: ":").map { "\($0)/\(program)" }
            guard places.contains(where: { access($0, X_OK) == 0 }) else {
                return "the program \(program) isn't there"
            }
        }
        return nil
    }

    /// Names that an operator's key on this host may place.
    private static func operatedNames(_ paths: MeshPaths) -> [String] {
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
}

extension Limits {
    /// How often a host looks whether it has the programs and files that specs name.
    static let obstacleDuration = MonotonicTime.Duration.seconds(10)
}
