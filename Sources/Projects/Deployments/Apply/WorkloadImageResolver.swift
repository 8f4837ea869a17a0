// Fetches the images of managed workloads before any workload is started, so that a wrong image name fails before anything has changed.

import Applications
import Glibc
import HostClient
import HostSupport
import Images
import Workloads

package enum WorkloadImageResolver {
    /// Fetches missing images, and adopts each image's own health check.
    ///
    /// - Parameters:
    ///   - pulls: whether to fetch missing images. If false, only locally known images are used.
    ///   - isFresh: whether the images have just been pulled again.
    package static func resolveImages(
        of workloads: inout [WorkloadToApply], in paths: MeshPaths, pullsMissing pulls: Bool,
        wereJustPulled isFresh: Bool = false
    ) throws(CommandError) {
        let store = ImageStore(paths: paths)
        // Look up each image's health check only once. A lookup may search the configs of the stored deployments, and decoding
        // those is slow.
        lazy var checked: [WorkloadSpec] = DeploymentOrderDiskReader.currentAndPreviousSpecs(in: paths).filter
        {
            $0.health != nil
        }
        var checks: [String: HealthCheck?] = [:]
        func cachedImageHealthCheck(_ digest: String, _ name: ContainerImageName) -> HealthCheck? {
            let key: String = "\(name.fullName) \(digest)"
            let check: HealthCheck? =
                checks[key] ?? store.healthCheck(ofImage: digest, named: name, fallbackSpecs: checked)
            checks[key] = .some(check)
            return check
        }
        for index in workloads.indices {
            let configuration = workloads[index].configuration
            let updated = try deployedSpecIfAutoUpdated(
                of: workloads[index], in: paths, wasJustPulled: isFresh)
            let standing: WorkloadSpec? = DeploymentOrderDiskReader.readWorkloadSpec(
                of: configuration.workload, in: paths)
            var (digests, origins): (ImageDigests, [String: MultiPlatformImageInfo]) = (ImageDigests(), [:])
            var isPinned: Bool = configuration.placement.update.isSet
            for settings in configuration.images {
                let name = try ImageNameArgument.parseImageName(settings.name)
                var health: HealthCheck?
                origins[name.fullName] = standing?.imageOrigins[name.fullName]
                if let updated, let digest = updated.images[name] {
                    digests[name] = digest
                    health = updated.healthOfImage ?? store.image(name, digest: digest)?.healthCheck
                } else if let taken = store.pinnedDockerImport(of: name, for: configuration.workload),
                    taken.digest != store.image(name)?.digest,
                    [nil, taken.digest].contains(
                        store.deployedDigestToSwitchTo(for: name, in: configuration.workload))
                {
                    (digests[name], origins[name.fullName]) = store.digestAndOriginToDeploy(
                        of: taken, named: name, currentSpec: standing)
                    (health, isPinned) = (taken.healthCheck, true)
                } else if !pulls,
                    let digest = store.deployedDigestToSwitchTo(for: name, in: configuration.workload)
                {
                    digests[name] = digest
                    health = cachedImageHealthCheck(digest, name)
                } else {
                    let image =
                        if let known = store.image(name) { known } else if pulls {
                            try store.fetchFromRegistryOrOtherHost(ImageSource(of: name), as: name)
                        } else { StoredImage?.none }
                    let ordered = image.map {
                        store.digestAndOriginToDeploy(of: $0, named: name, currentSpec: standing)
                    }
                    (digests[name], origins[name.fullName]) = (ordered?.digest, ordered?.origin)
                    health = image.flatMap {
                        $0.healthCheck ?? cachedImageHealthCheck($0.digest, name)
                    }
                }
                inheritHealthCheck(health, ofImage: settings.name, in: &workloads[index])
            }
            workloads[index].spec.images = digests
            workloads[index].spec.imageOrigins = origins
            if isPinned { workloads[index].spec.pinImagesToRecordedDigests() }
        }
    }

    private static func inheritHealthCheck(
        _ health: HealthCheck?, ofImage name: String, in workload: inout WorkloadToApply
    ) {
        let first = workload.compose?.members.first?.configuration ?? workload.configuration
        if name == first.image.name, workload.spec.health == nil,
            !workload.isUnchecked
        {
            workload.spec.health = health
        }
        if let health {
            workload.applyHealthCheckToNetworkSharers(usingImage: name, health)
        }
    }

    /// Saves the registry logins and proxy settings that the runner needs to check for newer images.
    ///
    /// - Returns: a warning for each image whose update checks would fail.
    package static func saveRegistryAccessForUpdates(of workloads: [WorkloadToApply], in paths: MeshPaths)
        -> [String]
    {
        let followed: [ContainerImageName] = workloads.filter(\.configuration.placement.update.isSet).flatMap(
            \.configuration.images
        )
        .compactMap { try? ContainerImageName(parsing: $0.name) }
        let access = RegistryCredentialStore(paths)
        if !followed.isEmpty { access.blockEntryRemovalUntilExit() }
        return Set(followed).filter { $0.digest == nil }.sorted { $0.fullName < $1.fullName }.compactMap {
            name in
            do { try access.storeLoginAndProxy(for: name) } catch {
                return
                    "warning: cannot save the login for updates of \(name.shortName): "
                    + "\(CommandError(error).what)"
            }
            guard RegistryTagProbe.queryTagDigest(for: name, paths) == .refused else { return nil }
            return
                "warning: updates of \(name.shortName) will fail because its registry requires a login: "
                + "mesh image pull --login USER \(name.shortName)"
        }
    }

    /// Returns the workload's deployed spec if automatic updates (`update:`) have chosen its images. Those images then take
    /// precedence over local images of the same name, because a local image may be older or may have failed. Returns nil if the
    /// images were just pulled again, or if the pull policy is `always`.
    private static func deployedSpecIfAutoUpdated(
        of workload: WorkloadToApply, in paths: MeshPaths, wasJustPulled isFresh: Bool
    ) throws(CommandError) -> WorkloadSpec? {
        guard workload.configuration.placement.update.isSet else { return nil }
        guard workload.compose?.services.allSatisfy({ $0.build == nil }) != false,
            workload.compose?.pulling != .never
        else {
            throw CommandError(
                "\(workload.spec.workload) sets update, but its image doesn't come from a registry",
                fix: "don't combine update with build or pull_policy: never", exitCode: 2)
        }
        guard !isFresh, workload.compose?.pulling != .always,
            let standing = DeploymentOrderDiskReader.readWorkloadSpec(of: workload.spec.workload, in: paths),
            standing.placement.update.isSet
        else { return nil }
        return standing
    }
}

extension WorkloadToApply {
    /// Applies an image's health check to this workload's member services that use the image. A member is a compose service that
    /// shares another service's network.
    fileprivate mutating func applyHealthCheckToNetworkSharers(
        usingImage image: String, _ health: HealthCheck
    ) {
        for (member, var program) in zip(compose?.members ?? [], configuration.programs).dropFirst()
        where program.image.name == image && !member.isUnchecked
            && !spec.checks.contains(where: { $0.program == program.name })
        {
            program.health = health
            if let checks = ProgramHealthChecks(program) { spec.checks.append(checks) }
        }
    }
}
