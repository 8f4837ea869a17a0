// Plans `mesh run`: chooses the host, and sends it the service as the file currently defines it.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Primitives
import Workloads

/// A planned one-off run of a service.
package struct PlannedRun {
    package let name: WorkloadName
    /// The host to run on, or nil for this host.
    package let host: String?
    /// The spec to run, or nil if the remote host should run the service as it was last applied.
    @Boxed package private(set) var spec: WorkloadSpec?

    package init(name: WorkloadName, host: String?, spec: WorkloadSpec?) {
        self.name = name
        self.host = host
        self.spec = spec
    }
}

struct RunPlanner {
    /// The exit code for failures of `mesh run` itself, chosen so that it isn't mistaken for a program's own exit code.
    private static let exitCode: Int32 = 125

    private let draft: ChangePlanBuilder
    private let intent: OneOffRunRequest
    private var name: WorkloadName { intent.workload.spec.workload }
    private var facts: PlannerInputFacts { draft.facts }

    init(_ draft: ChangePlanBuilder, _ intent: OneOffRunRequest) {
        self.draft = draft
        self.intent = intent
    }

    private func refusal(_ what: String, fix: String) -> PlanRefusal {
        .invalid(what, fix: fix, exitCode: RunPlanner.exitCode)
    }

    func plan() throws(PlanRefusal) {
        if intent.project?.isStaged == true {
            draft.plan.operations += [.project(.installFiles), .planAgain]
        }
        if facts.couldJoin, intent.mustRunOnDataHost {
            draft.plan.operations += [.joinDomain, .planAgain]
        }
        if intent.project != nil {
            try StaleBindDirectoryValidator(draft).rejectStaleBindDirectories(
                in: [intent.workload], exitCode: RunPlanner.exitCode)
        }
        let workload: WorkloadToApply = try workloadLinkedToDeployedServices()
        guard let host = try chooseRemoteHost() else {
            try requireDataOnThisHost()
            if let project = intent.project {
                draft.planSecretsConfigsAndBindDirectories(for: [name], in: project)
            }
            var own: WorkloadSpec = oneOffRunSpec(of: workload)
            // Drop `mounts`, which says how mesh manages each mount, because a one-off run isn't deployed and mounts the paths
            // directly. Keep `mounts` for a project that was received over ssh, because the project's data may not be in the
            // received directory.
            if intent.project?.isReceived != true { own.mounts = [] }
            return draft.add(.project(.runOnce(PlannedRun(name: name, host: nil, spec: own))))
        }
        var sent: WorkloadSpec?
        if intent.project != nil, draft.defect != .runsAppliedVersion {
            sent = try specToSendToRemoteHost(for: workload, host: host)
        }
        draft.add(.project(.runOnce(PlannedRun(name: name, host: host.host, spec: sent))))
    }

    /// Returns the workload, configured so that the project's deployed services accept its calls. As with docker, calls to the
    /// service's name don't reach this one-off run.
    private func workloadLinkedToDeployedServices() throws(PlanRefusal) -> WorkloadToApply {
        guard intent.project != nil else { return intent.workload }
        var linked: [WorkloadToApply] = [intent.workload]
        for index in linked[0].spec.networks.indices { linked[0].spec.networks[index].accepts = false }
        try SharedNetworkLinker.allowCallsWithDeployedServices(&linked, draft)
        linked[0].spec = intent.workload.spec
        return linked[0]
    }

    private func oneOffRunSpec(of workload: WorkloadToApply) -> WorkloadSpec {
        var spec: WorkloadSpec = workload.spec
        spec.compiled = workload.configuration.encoded()
        spec.configuration = []
        let current: WorkloadSpec? = facts.own.orders[name]?.spec ?? facts.domain?.orders[name]?.spec
        // If an earlier release deployed the service, and the config doesn't set `init`, keep running under an init process.
        if spec.hasInit == nil, let current { spec.hasInit = current.hasInit == nil }
        return spec
    }

    // MARK: Choosing the host

    /// Returns the remote host on which the service has to run, or nil to run it on this host.
    private func chooseRemoteHost() throws(PlanRefusal) -> HostStatus? {
        guard !intent.isLocal else { return nil }
        let all: [HostStatusAndLiveness] = facts.domain?.view.hosts ?? []
        let wanted: String? = intent.host?.lowercased()
        let here: String = facts.domain?.localHostName ?? facts.own.localHostName
        let known: [HostStatusAndLiveness] = all.filter { wanted == nil || $0.hostStatus.host == wanted }
        if let wanted, wanted != here, known.isEmpty {
            let names: String = all.map(\.hostStatus.host).sorted().joined(separator: ", ")
            throw refusal(
                "no host \"\(wanted)\" runs workloads in this domain",
                fix: all.isEmpty ? "see mesh hosts" : "use one of: \(names)")
        }
        func hostPreferenceSortKey(_ host: HostStatusAndLiveness) -> (Int, Int, String) {
            (
                host.hostStatus.host == here ? 0 : host.isAlive ? 1 : 2, hasActiveInstance(on: host) ? 0 : 1,
                host.hostStatus.host
            )
        }
        let homes: Set<String>? = try hostsEligibleForVolumes()
        let work: DeployedWorkloadList.PlacedWorkload? = facts.domain?.view.list.works.first {
            $0.workload == name
        }
        let able: [HostStatusAndLiveness] = known.filter { host in
            homes?.contains(host.hostStatus.host) ?? work.map { isEligibleToRun($0, on: host) } ?? false
        }
        guard let host = able.min(by: { hostPreferenceSortKey($0) < hostPreferenceSortKey($1) }),
            host.hostStatus.host != here
        else {
            guard let wanted, wanted != here else { return nil }
            throw refusal(
                "\(wanted) doesn't have \(name), so the command cannot run there", fix: "see mesh ps")
        }
        let status: HostStatus = host.hostStatus
        let subject: String =
            (work?.homeHost == status.host ? "the data of \(name) is on" : "\(name) has to run on")
            + " \(status.host)"
        guard host.isAlive else { throw refusal("\(subject), which is unreachable", fix: "see mesh ps") }
        guard status.details.instances != nil else {
            throw refusal(
                "\(subject), which runs an earlier release", fix: "run this command on \(status.host)")
        }
        guard facts.mayDeployDomainWide(name) else {
            throw refusal(
                "\(subject), and this host has no operator key for it",
                fix: "run this command on \(status.host), or on a manager (mesh hosts)")
        }
        return status
    }

    /// Returns the hosts that have the service's volumes, or on which the volumes may be created. Applies if no host was chosen
    /// yet to store the service's volumes, as for a migration that was never deployed.
    ///
    /// - Returns: nil if, for example, the service's deployment already determines the host, or the service has no data.
    private func hostsEligibleForVolumes() throws(PlanRefusal) -> Set<String>? {
        guard let domain = facts.domain, intent.project != nil, facts.own.orders[name] == nil,
            domain.orders[name]?.spec?.placement.home.isEmpty != false, facts.mayDeployDomainWide(name),
            case let volumes = Set(intent.workload.dataVolumes), !volumes.isEmpty
        else { return nil }
        let homes = Set(
            domain.view.list.works.filter { !volumes.isDisjoint(with: $0.volumes) }.map(\.homeHost)
        )
        .subtracting([""])
        guard homes.count <= 1 else {
            throw refusal(
                "the volumes of \(name) are on \(homes.sorted().joined(separator: " and "))",
                fix: "move them to one host with mesh volume move")
        }
        let hosts: [HostStatus] = domain.view.hosts.map(\.hostStatus)
        let holders: [HostStatus] = hosts.filter { !$0.volumes.isDisjoint(with: volumes) }
        // Create new volumes only on a host that meets the service's placement conditions. The service is afterwards tied to the
        // host on which this run creates the volumes.
        let permitted: [HostStatus] = hosts.filter {
            intent.workload.spec.placement.conditions.allSatisfy($0.meetsPlacementConstraint)
        }
        guard
            !homes.isEmpty || !holders.isEmpty || !permitted.isEmpty
                || intent.workload.spec.placement.conditions.isEmpty
        else {
            throw refusal(
                "no known host is allowed to run \(name), so its volumes cannot be created",
                fix: "compare its hosts: key with mesh hosts")
        }
        return homes.isEmpty ? Set((holders.isEmpty ? permitted : holders).map(\.host)) : homes
    }

    private func hasActiveInstance(on host: HostStatusAndLiveness) -> Bool {
        host.hostStatus.hasActiveInstance(name)
    }

    private func isEligibleToRun(_ work: DeployedWorkloadList.PlacedWorkload, on host: HostStatusAndLiveness)
        -> Bool
    {
        let status: HostStatus = host.hostStatus
        guard work.homeHost.isEmpty || work.volumes.isEmpty else { return status.host == work.homeHost }
        return intent.host != nil || hasActiveInstance(on: host)
            || work.placement.conditions.allSatisfy(status.meetsPlacementConstraint)
                && status.refusals[name]?.kind != .obstacle
    }

    private func requireDataOnThisHost() throws(PlanRefusal) {
        let configuration: WorkloadConfiguration = intent.workload.configuration
        guard let domain = facts.domain, let spec = domain.orders[name]?.spec,
            case let home = spec.placement.home, !home.isEmpty, home != domain.localHostName,
            configuration.namedVolumes().contains(where: spec.volumes.contains)
                || !configuration.writableVolumes.isEmpty && !spec.volumes.isEmpty,
            facts.own.orders[name] == nil,
            domain.view.status(of: domain.localHostName)?.assignments.keys.contains(where: {
                $0.workload == name
            })
                != true
        else { return }
        throw refusal(
            "the data of \(name) is on \(home), and this host would start without it",
            fix: "run this command on \(home)")
    }

    // MARK: Building the spec for a remote host

    /// Returns the spec to send to `host`, or nil to make the host run the deployed version instead. The result is nil if the
    /// host has an earlier release, or if the deployed config can't be read.
    private func specToSendToRemoteHost(for given: WorkloadToApply, host: HostStatus) throws(PlanRefusal)
        -> WorkloadSpec?
    {
        let applied: WorkloadSpec? = facts.domain?.orders[name]?.spec
        let ordered: [Mount] =
            applied?.mounts
            ?? draft.domainSpecs.filter { $0.workload.namespace == name.namespace }.flatMap(\.mounts)
        var workload: WorkloadToApply = given
        var directories = ProjectDirectoryArchiver(draft)
        directories.attachArchivesToMounts(of: &workload.spec, previousSpec: applied, in: .domain)
        for (index, mount) in workload.spec.mounts.enumerated()
        where mount.isBackedByImplicitVolume && mount.path != nil {
            guard
                let known = ordered.first(where: { $0.isBackedByImplicitVolume && $0.volume == mount.volume })
            else {
                throw refusal(
                    "\(name) has to run on \(host.host), which doesn't have the new bind mount "
                        + "\(mount.displayName)",
                    fix: "apply the file first")
            }
            workload.spec.mounts[index].origin = known.origin
        }
        workload = FileEmbedder(draft).embeddingFilesAndPinningImages(of: workload, in: .domain)
        let isCurrent: Bool = host.details.generation >= HostStatus.Details.projectsGeneration
        if let applied {
            guard let before = draft.configuration(of: applied) else { return nil }
            workload.preserveDeployedMountPaths(from: applied, configuration: before)
            guard isCurrent else {
                try requireUnchangedSinceApply(
                    workload, appliedSpec: applied, appliedConfiguration: before, on: host.host)
                return nil
            }
        } else if !isCurrent {
            throw refusal(
                "\(name) has to run on \(host.host), whose earlier release only runs applied services",
                fix: "run this command on that host, or see mesh upgrade")
        }
        if !directories.new.isEmpty { draft.add(.offerFiles(directories.new, isForManagers: false)) }
        return oneOffRunSpec(of: withUniqueEmbeddedFileNames(workload))
    }

    private func requireUnchangedSinceApply(
        _ workload: WorkloadToApply, appliedSpec applied: WorkloadSpec,
        appliedConfiguration before: WorkloadConfiguration,
        on host: String
    ) throws(PlanRefusal) {
        var differences: [String] = workload.configuration.settingsThatChangeExecution(
            comparedTo: before, overridesCommand: intent.hasCommand)
        if workload.configuration.image.volumes.count != before.image.volumes.count {
            differences.append("volumes")
        }
        if workload.spec.images.differs(from: applied.images) { differences.append("image") }
        if Set(workload.spec.files) != Set(applied.files)
            || workload.spec.projectDirectories.map(\.digest) != applied.projectDirectories.map(\.digest)
        {
            differences.append("files")
        }
        guard !differences.isEmpty else { return }
        throw refusal(
            "\(host) has an earlier release, which runs \(name) as it was last applied, and the file differs in its "
                + Set(differences).sorted().joined(separator: " and "),
            fix: "apply the file first, or see mesh upgrade")
    }

    /// Gives the run's embedded files unique names, so that they don't replace the files of the running service.
    private func withUniqueEmbeddedFileNames(_ given: WorkloadToApply) -> WorkloadToApply {
        var workload: WorkloadToApply = given
        for (index, file) in given.spec.files.enumerated() {
            let own: String = GeneratedVolumeNaming.volumeName(forFile: draft.nextPseudorandomBytes().hex)
            workload.spec.files[index].name = own
            for (number, volume) in given.configuration.image.volumes.enumerated()
            where volume.source == .named(file.name) {
                workload.configuration.image.volumes[number].source = .named(own)
            }
        }
        return workload
    }
}

extension WorkloadConfiguration {
    /// Compares this config with `other`, and returns the names of the differing settings that affect what a run executes.
    ///
    /// - Parameter hasCommand: whether a command given on the command line replaces the service's command.
    package func settingsThatChangeExecution(
        comparedTo other: WorkloadConfiguration, overridesCommand hasCommand: Bool
    ) -> [String] {
        let comparisons: [(name: String, isSame: Bool)] = [
            ("image", image.name == other.image.name),
            ("variables", image.environment.sorted() == other.image.environment.sorted()),
            ("entrypoint", image.entrypoint == other.image.entrypoint), ("user", user == other.user),
            ("working directory", image.directory == other.image.directory),
            ("command", hasCommand || command == other.command),
        ]
        return comparisons.filter { !$0.isSame }.map(\.name)
    }
}
