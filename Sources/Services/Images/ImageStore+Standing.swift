// A name's image belongs to the domain: the digest of its orders holds on every manager, unless a person has brought another image
// here while that digest stood.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension ImageStore {
    /// The digests that the name's image is meant to replace, one in each line.
    func replacedFile(_ name: ImageName) -> String { paths.imageFile(name) + ".replaces" }

    /// - Parameter isChosen: whether the image was pulled, imported or built, and didn't come for an order.
    func noteArrival(of name: ImageName, isChosen: Bool) throws(CommandError) {
        let digests: [String] =
            isChosen ? StoredOrders.specs(in: paths).values.compactMap { $0.images[name] } : []
        let (path, text): (String, String) = (
            replacedFile(name), Set(digests).sorted().joined(separator: "\n")
        )
        if isChosen { unlink(takenFile(name)) }
        try KeyFiles.replace(path, Array(text.utf8))
    }

    /// The digest by which the domain runs a workload, where this host has none or another one that isn't meant to replace it.
    package func standingDigest(of name: ImageName, in workload: WorkloadName) -> String? {
        guard let order = StoredOrders.order(PlacementOrder.key(of: workload), .domain, in: paths),
            let digest = order.spec?.images[name]
        else { return nil }
        guard let own = image(name) else { return digest }
        guard own.digest != digest, order.spec?.isSameVersion(own, as: name) != true else { return nil }
        // Earlier releases have left no such file.
        let isMeant: Bool =
            FileBytes.text(replacedFile(name))?.split(separator: "\n").contains(digest[...])
            ?? (Int64(clamping: own.arrived) > order.issuedAt.milliseconds)
        return isMeant ? nil : digest
    }

    /// Gives the name to that image, which comes from another host if need be.
    package func follow(_ digest: String, as name: ImageName) throws(CommandError) {
        try give(name, to: try bring(ordered: digest, as: name))
        try noteArrival(of: name, isChosen: false)
    }

    /// The digest and the origin by which an order names this host's image. Another platform's image of the standing version is no change.
    package func order(of image: StoredImage, named name: ImageName, after standing: WorkloadSpec?) -> (
        digest: String, origin: ImageOrigin?
    ) {
        if let standing, let digest = standing.images[name],
            digest == image.digest || standing.isSameVersion(image, as: name)
        {
            return (
                digest,
                standing.imageOrigins[name.full] ?? (image.index.isEmpty ? nil : ImageOrigin(of: image))
            )
        }
        guard image.index.isEmpty else { return (image.digest, ImageOrigin(of: image)) }
        // An earlier release hasn't noted the platforms of an image that it pulled.
        return (
            image.digest,
            origin(of: image.digest, named: name) ?? (isFetched(name) ? nil : ImageOrigin(of: image))
        )
    }

    /// Whether the name's image has come from its registry.
    package func isFetched(_ name: ImageName) -> Bool {
        var target = [CChar](repeating: 0, count: 128)
        let count = readlink(originLink(name), &target, target.count)
        return count > 0
            && image(name)?.digest.utf8.elementsEqual(target[..<count].map(UInt8.init(bitPattern:))) == true
    }

    /// Only the first host learns an image's health check from its source. The others find it in the orders.
    ///
    /// - Parameter versions: see `StoredOrders.versions`.
    package func healthCheck(ofImage digest: String, named name: ImageName, among versions: [WorkloadSpec])
        -> HealthCheck?
    {
        image(name, digest: digest)?.healthCheck
            ?? versions.lazy.filter { $0.images[name] == digest && $0.imageNames.first == name }
            .compactMap(\.healthOfImage).first
    }
}

extension WorkloadSpec {
    fileprivate func isSameVersion(_ image: StoredImage, as name: ImageName) -> Bool {
        !image.index.isEmpty && imageOrigins[name.full]?.index == image.index
    }

    /// The health check, if it comes from the image and not from the file.
    package var healthOfImage: HealthCheck? { typed?.health == nil ? health : nil }
}
