// Keeps an image name consistent across the domain. Every manager resolves the name to the digest in the current deployment
// orders. The exception is a host on which a user has pulled, imported or built another image while that digest was deployed.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension ImageStore {
    /// Returns the path of a file that lists, one per line, the deployed digests that the local image `name` is meant to replace.
    func replacedDigestsFile(_ name: ContainerImageName) -> String {
        paths.imageMetadataFile(name) + ".replaces"
    }

    /// Records the digests of deployed images that the newly stored image `name` is meant to replace.
    ///
    /// - Parameter isChosen: true if a user pulled, imported or built the image; false if it was fetched for a deployment order.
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

    /// Returns the digest that the workload's deployment order pins for the image `name`, if this host should switch to that
    /// image. Returns nil if the domain has no such order, or if the local image is the same version or is meant to replace the
    /// deployed one.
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
        // Earlier releases didn't write the file of replaced digests. Without the file, check whether the image arrived after the
        // deployment order was issued.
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

    /// Returns the digest and the origin (multi-platform image info) to put in a deployment order for this host's image. The
    /// deployed digest is retained if `image` is only another platform's build of the same version.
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
        // A pulled image may have no known origin (multi-platform image info), because an earlier release didn't record the
        // image's platforms.
        return (
            image.digest,
            registryOrigin(ofDigest: image.digest, named: name)
                ?? (wasPulledFromRegistry(name) ? nil : MultiPlatformImageInfo(of: image))
        )
    }

    /// Returns whether the name's current image came from its registry.
    package func wasPulledFromRegistry(_ name: ContainerImageName) -> Bool {
        var target = [CChar](repeating: 0, count: 128)
        let count = readlink(originSymlinkPath(name), &target, target.count)
        return count > 0
            && image(name)?.digest.utf8.elementsEqual(target[..<count].map(UInt8.init(bitPattern:))) == true
    }

    /// Returns an image's health check. The host that pulled or imported the image has the check in its `StoredImage`. Other
    /// hosts find the check in the specs of deployment orders.
    ///
    /// - Parameter versions: the specs to search; see `DeploymentOrderDiskReader.currentAndPreviousSpecs`.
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

    /// The health check, if it comes from the image and not from the file.
    package var healthOfImage: HealthCheck? { decodedConfiguration?.health == nil ? health : nil }
}
