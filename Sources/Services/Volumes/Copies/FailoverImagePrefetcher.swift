// Prefetches a namespace's images on each host that stores a copy of the namespace's volumes. After a failover, the copy is
// useless without the images, and an image that was built or imported may exist only on the lost host.

import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Placement
import Workloads

package enum FailoverImagePrefetcher {
    package enum ImageFilter {
        case all
        /// Images that were built or imported, which only other hosts can supply.
        case withoutRegistry
    }

    package static func namespaces(ofVolumeCopies copies: [VolumeRecord]) -> Set<String> {
        Set(copies.flatMap(\.volumes).map { String($0.prefix { $0 != "/" }) })
    }

    /// Returns the images that the spec pins by digest and that this host lacks.
    static func missingImages(for spec: WorkloadSpec, _ paths: MeshPaths) -> [ContainerImageName] {
        let compiled = try? ConfigurationCompiler.compile(spec.configuration, file: spec.source)
        let store = ImageStore(paths: paths)
        return (compiled?.configuration.images ?? []).compactMap { try? ContainerImageName(parsing: $0.name) }
            .filter {
                name in
                spec.images[name].map { store.image(name, digest: $0) == nil } ?? false
            }
    }

    package static func fetchImages(
        _ selection: ImageFilter = .all, for spec: WorkloadSpec, _ paths: MeshPaths
    )
        throws
    {
        for name in missingImages(for: spec, paths)
        where selection == .all || spec.imageOrigins[name.fullName]?.index.isEmpty == true {
            let store = ImageStore(paths: paths)
            do throws(CommandError) {
                _ = try store.fetchFromRegistryOrOtherHost(
                    ImageSource(of: name), as: name, pinnedDigests: spec.images)
                try store.removeUnusedImageData()
            } catch {
                throw CommandError(
                    "cannot fetch the image \(name.shortName): \(error.what)",
                    fix: "run mesh image import on that host")
            }
        }
    }

    /// Fetches the images of all workloads of these namespaces that this host may run.
    package static func fetchImages(
        _ selection: ImageFilter = .all, ofNamespaces namespaces: Set<String>, _ paths: MeshPaths
    )
        throws
    {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let own = AuthenticatedHost.localHost(paths)
        else {
            return
        }
        var failure: (any Error)?
        for work in try hosts.placedWorkloads().works
        where namespaces.contains(work.workload.namespace) && own.mayRunAll([work.workload.description]) {
            guard case .run(let spec, _, _)? = try hosts.deploymentOrder(of: work.workload)?.subject else {
                continue
            }
            do { try fetchImages(selection, for: spec, paths) } catch { failure = error }
        }
        if let failure { throw failure }
    }
}
