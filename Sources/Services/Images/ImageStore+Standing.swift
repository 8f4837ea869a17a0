// Makes an image name mean the same image on all hosts. Every host that may deploy resolves the name to the digest that is
// currently deployed. The exception is a host on which a user has pulled, imported or built another image while that digest was
// deployed.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension ImageStore {
    /// Returns the path of the file that says which deployed images the local image `name` is meant to replace. The file lists
    /// one digest per line.
    func replacedDigestsFile(_ name: ContainerImageName) -> String {
        paths.imageMetadataFile(name) + ".replaces"
    }

    /// Records the digests of the deployed images that the newly stored image `name` is meant to replace.
    ///
    /// - Parameter isChosen: true if the image was pulled by its name, imported or built. False if mesh fetched the image by a
    ///   deployed digest, in which case it replaces nothing.
    func recordDeployedDigestsToReplace(of name: ContainerImageName, isChosenByUser isChosen: Bool)
        throws(CommandError)
    {
        let digests: [String] =
            isChosen ? DeploymentOrderDiskReader.specs(in: paths).values.compactMap { $0.images[name] } : []
        let (path, text): (String, String) = (
            replacedDigestsFile(name), Set(digests).sorted().joined(separator: "\n")
        )
        if isChosen { unlink(pinnedDockerImportsPath(of: name)) }
        try KeyFiles.writeAtomically(path, Array(text.utf8))
    }

    /// Returns the digest with which the workload has the image `name` deployed, if this host should switch to that image.
    /// Returns nil if the workload isn't deployed across the hosts with that image. Also returns nil if the local image is the
    /// same version, or is meant to replace the deployed one.
    package func deployedDigestToSwitchTo(for name: ContainerImageName, in workload: WorkloadName) -> String?
    {
        guard
            let order = DeploymentOrderDiskReader.readDeploymentOrder(
                forKey: PlacementOrder.storeKey(of: workload), scope: .domain, in: paths),
            let digest = order.spec?.images[name]
        else { return nil }
        guard let own = image(name) else { return digest }
        guard own.digest != digest, order.spec?.pinsSameMultiPlatformImage(as: own, named: name) != true
        else { return nil }
        // The local image is meant to replace the deployed one if `replacedDigestsFile` lists the digest. Earlier releases didn't
        // write that file. Without the file, check whether the local image arrived after the deployment was issued.
        let isMeant: Bool =
            FileBytes.readText(replacedDigestsFile(name))?.split(separator: "\n").contains(digest[...])
            ?? (Int64(clamping: own.arrived) > order.issuedAt.milliseconds)
        return isMeant ? nil : digest
    }

    /// Points `name` to the image with this digest, fetching it from another host if necessary.
    package func fetchAndTagImage(digest: String, as name: ContainerImageName) throws(CommandError) {
        try assignName(name, to: try fetchImage(digest: digest, as: name))
        try recordDeployedDigestsToReplace(of: name, isChosenByUser: false)
    }

    /// Returns the digest and the multi-platform image info with which to deploy this host's `image`. Keeps the currently
    /// deployed digest if `image` is only another platform's build of the same version.
    package func digestAndOriginToDeploy(
        of image: StoredImage, named name: ContainerImageName, currentSpec standing: WorkloadSpec?
    )
        -> (
            digest: String, origin: MultiPlatformImageInfo?
        )
    {
        if let standing, let digest = standing.images[name],
            digest == image.digest || standing.pinsSameMultiPlatformImage(as: image, named: name)
        {
            return (
                digest,
                standing.imageOrigins[name.fullName]
                    ?? (image.index.isEmpty ? nil : MultiPlatformImageInfo(of: image))
            )
        }
        guard image.index.isEmpty else { return (image.digest, MultiPlatformImageInfo(of: image)) }
        // The multi-platform info of a pulled image may be unknown, because an earlier release didn't record the image's platforms.
        return (
            image.digest,
            registryOrigin(ofDigest: image.digest, named: name)
                ?? (wasPulledFromRegistry(name) ? nil : MultiPlatformImageInfo(of: image))
        )
    }

    /// Returns whether the image that is now stored as `name` was pulled from a registry. An image that was fetched from another
    /// host counts too.
    package func wasPulledFromRegistry(_ name: ContainerImageName) -> Bool {
        var target = [CChar](repeating: 0, count: 128)
        let count = readlink(originSymlinkPath(name), &target, target.count)
        return count > 0
            && image(name)?.digest.utf8.elementsEqual(target[..<count].map(UInt8.init(bitPattern:))) == true
    }

    /// Returns an image's health check. The host that pulled or imported the image has the check in its `StoredImage`. Other
    /// hosts find the check in the deployed workloads that use the image.
    ///
    /// - Parameter versions: the workload versions to search; see `DeploymentOrderDiskReader.currentAndPreviousSpecs`.
    package func healthCheck(
        ofImage digest: String, named name: ContainerImageName, fallbackSpecs versions: [WorkloadSpec]
    )
        -> HealthCheck?
    {
        image(name, digest: digest)?.healthCheck
            ?? versions.lazy.filter { $0.images[name] == digest && $0.imageNames.first == name }
            .compactMap(\.healthOfImage).first
    }
}

extension WorkloadSpec {
    fileprivate func pinsSameMultiPlatformImage(as image: StoredImage, named name: ContainerImageName) -> Bool
    {
        !image.index.isEmpty && imageOrigins[name.fullName]?.index == image.index
    }

    /// The workload's health check if the image defines it, or nil if the workload's config file does.
    package var healthOfImage: HealthCheck? { decodedConfiguration?.health == nil ? health : nil }
}
