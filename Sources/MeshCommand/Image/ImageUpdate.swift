// Implements `mesh image update`, which a runner starts on the schedule in `update:`.
//
// Theory of operation
//
//   An HTTP HEAD request normally shows whether the registry's tag points to a new image. The new image is fetched, but the local
//   name still refers to the old image. A new deployment order pins the new digest, with the previous order as its fallback, just
//   as `mesh apply` would. The local name moves to the new image only if that order is still in force after the rollout, so that
//   other workloads don't get an image that was rolled back.

import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Planning
import Primitives
import Workloads

struct ImageUpdate: Command {
    static let configuration = CommandConfiguration(
        commandName: "update", abstract: "Update workloads to the latest images for their tags now.",
        discussion: """
            Applies to workloads with an update: schedule in their files. A new image must pass the same \
            checks as after mesh apply, or the workload is rolled back.

            Exit codes: 0 all workloads run their latest images; 1 failed.
            """)

    @OptionGroup var subjects: ManagedNames
    @Flag(name: .customLong("once"), help: "Skip images that were already tried on this host.") var isOnce =
        false
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        guard let runner = try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value) else {
            throw CommandError("no workload is managed here", fix: "deploy a workload with mesh apply FILE")
        }
        var scopes: [WorkloadName: DomainHosts] = [:]
        var sources: [WorkloadName: String] = [:]
        let all = [try DomainHosts(runner), DomainHosts(own: runner)].compactMap { $0 }
        for hosts in all {
            for work in try hosts.placedWorkloads().works where work.placement.update.isSet {
                scopes[work.workload] = hosts
                sources[work.workload] = work.source
            }
        }
        guard !sources.isEmpty else {
            throw CommandError(
                "no workload has an update schedule",
                fix: "add update: {at: \"0 4 * * *\"} to the workload's file")
        }
        let names = try ManagedNames.resolveWorkloads(subjects.names, among: sources)
        var outcomes = WorkloadOutcomes()
        let store = ImageStore(paths: runner.paths)
        try store.withSharedLock {
            try PrivateDirectory.createWithParents(
                runner.paths.imageUpdatesDirectory, inStateDirectoryOf: runner.paths)
            for hosts in all {
                var round = WorkloadImageUpdater(hosts: hosts, isOnce: isOnce, options.directories.value)
                try round.updateWorkloads(names.filter { scopes[$0]?.scope == hosts.scope }, &outcomes)
            }
        }
        try store.removeUnusedImageData()
        RegistryCredentialStore(runner.paths).removeUnusedEntries()
        return outcomes.output(json: options.json)
    }
}

private struct WorkloadImageUpdater {
    let hosts: DomainHosts
    let isOnce: Bool
    private let directories: MeshDirectories
    /// The latest image for each tag. This updater queries each tag only once, so that its workloads with that tag get the same image.
    private var newest: [ContainerImageName: Result<StoredImage, CommandError>] = [:]

    init(hosts: DomainHosts, isOnce: Bool, _ directories: MeshDirectories) {
        self.directories = directories
        self.hosts = hosts
        self.isOnce = isOnce
    }

    private var paths: MeshPaths { hosts.runner.paths }

    mutating func updateWorkloads(_ names: [WorkloadName], _ outcomes: inout WorkloadOutcomes) throws {
        guard !names.isEmpty else { return }
        try hosts.waitForFirstHostStatuses()
        var fetched: [WorkloadName] = []
        for name in names {
            do throws(CommandError) {
                try fetchLatestImages(for: name)
                fetched.append(name)
                unlink(paths.imageUpdateFailureFile(name))
            } catch {
                try? KeyFiles.writeAtomically(paths.imageUpdateFailureFile(name), Array(error.what.utf8))
                outcomes.addFailure(name, "was not updated: \(error.what)", fix: error.fix)
            }
        }
        // Read the deployment orders only after the fetch, because it may have taken minutes.
        var specs: [WorkloadSpec] = []
        for name in fetched {
            guard case .run(let old, false, _)? = try hosts.deploymentOrder(of: name)?.subject else {
                outcomes.add(
                    name, OutcomeText("skipped, because the workload is stopped", json: "is stopped"))
                continue
            }
            let spec = withLatestImages(old)
            if !spec.images.differs(from: old.images) {
                outcomes.add(name, OutcomeText("image is up to date", json: "has the newest image"))
            } else if isOnce, lastTriedDigests(name) == Array(spec.images.text.utf8) {
                outcomes.add(
                    name,
                    OutcomeText(
                        "not updated, because an earlier update to the newest image failed or was undone, and --once doesn't retry",
                        json: "is unchanged, because the newest image was tried before"))
            } else {
                specs.append(spec)
            }
        }
        var executor = PlanExecutor(directories)
        executor.outcomes = outcomes
        try executor.planAndExecute(.update(specs, hosts.scope))
        outcomes = executor.outcomes
        for spec in specs { try recordAttemptAndRetagIfDeployed(spec) }
    }

    private mutating func fetchLatestImages(for name: WorkloadName) throws(CommandError) {
        guard hosts.mayDeployWorkload(name) else {
            throw CommandError(
                "not authorized to update the image: this host has no operator key for the workload",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    paths, keyCommand: "mesh trust operator-key"))
        }
        let store = ImageStore(paths: paths)
        for image in try hosts.deploymentOrder(of: name)?.spec?.imageNames ?? [] where image.digest == nil {
            let result =
                newest[image]
                ?? Result { () throws(CommandError) in
                    if case .digest(let index) = RegistryTagProbe.queryTagDigest(for: image, paths),
                        let known = store.image(image, indexDigest: index)
                    {
                        return known
                    }
                    return try store.fetchAndStore(ImageSource(of: image), as: image, assignsName: false)
                }
            newest[image] = result
            _ = try result.get()
            // Scheduled updates pass `--once`. Without that option a user ran this command, and the registry has just granted
            // access. Store that user's registry login, if any, for later scheduled updates.
            let access = RegistryCredentialStore(paths)
            if !isOnce, access.isRepositoryTrackedForUpdates(image) {
                try access.storeLoginAndProxy(for: image)
            }
        }
    }

    private func withLatestImages(_ old: WorkloadSpec) -> WorkloadSpec {
        var (spec, digests) = (old, old.images)
        for name in old.imageNames {
            guard case .success(let image)? = newest[name] else { continue }
            (digests[name], spec.imageOrigins[name.fullName]) = ImageStore(paths: paths)
                .digestAndOriginToDeploy(
                    of: image, named: name, currentSpec: old)
            if old.healthOfImage != nil, name.shortName == old.decodedConfiguration?.image.name {
                spec.health = image.healthCheck
            }
        }
        spec.images = digests
        spec.statedLaunchVersion = nil
        spec.pinImagesToRecordedDigests()
        return spec
    }

    /// Returns the image digests that the workload's last update tried to deploy, whether that update succeeded, failed or was
    /// rolled back.
    private func lastTriedDigests(_ name: WorkloadName) -> [UInt8]? {
        try? FileContent.read(lastTriedDigestsPath(for: name), atMost: Limits.imageDocumentBytesMaximum)
    }

    private func lastTriedDigestsPath(for name: WorkloadName) -> String {
        "\(paths.imageUpdatesDirectory)/\(name.namespace).\(name.name).tried"
    }

    private func recordAttemptAndRetagIfDeployed(_ spec: WorkloadSpec) throws {
        try KeyFiles.writeAtomically(lastTriedDigestsPath(for: spec.workload), Array(spec.images.text.utf8))
        guard try hosts.deploymentOrder(of: spec.workload)?.spec?.images == spec.images else { return }
        for name in spec.imageNames {
            if case .success(let image)? = newest[name] {
                try ImageStore(paths: paths).assignName(name, to: image)
            }
        }
    }
}
