// Resolves an image name to the digest that the name had when the workload was deployed with `mesh apply`, and fetches that image.

import Glibc
import HostClient
import HostSupport
import Identity
import SystemIO
import Workloads

extension ImageStore {
    /// Fetches an image from its registry or from another host of the domain. If a digest is specified, other hosts are tried
    /// first, unless this host needs the registry's variant for its architecture. Without a digest, other hosts are tried for a
    /// deployed image when the registry fails.
    ///
    /// - Parameter ordered: the digests from a deployment order; by default those in the launcher's environment.
    package func fetchFromRegistryOrOtherHost(
        _ source: ImageSource, as name: ContainerImageName, login: RegistryLogin? = nil,
        pinnedDigests ordered: ImageDigests? = nil
    ) throws(CommandError) -> StoredImage {
        var others = source
        var why = ""
        let told =
            ordered ?? getenv(MeshPaths.orderedImageName).map { ImageDigests(parsing: String(cString: $0)) }
        if let ordered = told?[name] {
            do throws(CommandError) { return try fetchImage(digest: ordered, as: name) } catch {
                // The tag may point to another image by now. So fall back to the tag only if the deployment doesn't record the
                // image's registry origin (earlier releases didn't), and no local image has that name.
                guard image(name) == nil, registryOrigin(ofDigest: ordered, named: name) == nil else {
                    throw error
                }
                why = "; \(error.what)"
            }
        }
        do throws(CommandError) { return try fetchAndStore(source, as: name, login: login) } catch {
            if why.isEmpty, let digest = PeerImageFetcher.deployedImageDigest(of: name, paths: paths) {
                others.domain = PeerImageFetcher(digest, paths)
                if others.domain != nil, let image = try? fetchAndStore(others, as: name) { return image }
            }
            throw CommandError(error.what + why, fix: error.fix, exitCode: error.exitCode)
        }
    }

    /// Fetches the image with the digest that a deployment specifies, from another host or from the image's registry. The request
    /// to the registry uses the digest of the image's multi-platform index.
    func fetchImage(digest: String, as name: ContainerImageName) throws(CommandError) -> StoredImage {
        if let pinned = image(name, digest: digest) { return pinned }
        let origin: MultiPlatformImageInfo? = registryOrigin(ofDigest: digest, named: name)
        var failure = CommandError("no other host is reachable", fix: "see mesh hosts")
        if origin?.hasVariant(forArchitecture: ImageArchitecture.own) != true,
            let domain = PeerImageFetcher(digest, paths)
        {
            var source = ImageSource(of: name)
            source.domain = domain
            do { return try fetchAndStore(source, as: name) } catch { failure = error }
        }
        guard let index = origin?.index, !index.isEmpty else { throw failure }
        var source = ImageSource(of: name, index: index)
        source.isOrdered = true
        let own: StoredImage =
            if let known = image(name, indexDigest: index) { known } else {
                try fetchAndStore(source, as: name)
            }
        if own.digest != digest { try pinByDigest(own, as: name, for: digest) }
        return own
    }

    /// Looks up the image's registry origin in the stored deployment orders. The image itself can't be used for this, because an
    /// image that came from another host has no local record of its origin.
    package func registryOrigin(ofDigest digest: String, named name: ContainerImageName)
        -> MultiPlatformImageInfo?
    {
        DeploymentOrderDiskReader.currentAndPreviousSpecs(in: paths).lazy.filter { $0.images[name] == digest }
            .compactMap {
                $0.imageOrigins[name.fullName]
            }.first
    }
}

extension PeerImageFetcher {
    /// Returns the digest that a stored deployment uses for the image `name`, or nil if no deployment uses that image.
    static func deployedImageDigest(of name: ContainerImageName, paths: MeshPaths) -> String? {
        DeploymentOrderDiskReader.specs(in: paths).sorted { $0.key < $1.key }.lazy.compactMap {
            $0.value.images[name]
        }
        .first
    }
}
