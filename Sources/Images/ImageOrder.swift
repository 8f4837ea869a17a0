// Which image of a name is meant: the one that was here when its file was applied, by its digest.

import Glibc
import HostClient
import HostSupport
import Identity
import Workloads

extension ImageStore {
    /// Fetches an image from its registry or from another host of the domain. Hosts are tried first if the launch was told which
    /// image to run, and otherwise when the registry fails.
    ///
    /// - Parameter ordered: the digests in an order; by default those in a launch's environment.
    package func bringFromAnywhere(
        _ source: ImageSource, as name: ImageName, login: RegistryLogin? = nil, ordered: ImageDigests? = nil
    ) throws(CommandError) -> StoredImage {
        var others = source
        var why = ""
        let told =
            ordered ?? getenv(MeshPaths.orderedImageName).map { ImageDigests(parsing: String(cString: $0)) }
        if let ordered = told?[name] {
            if let pinned = image(name, digest: ordered) { return pinned }
            others.domain = DomainImages(ordered, paths)
            if others.domain != nil {
                do throws(CommandError) { return try bring(others, as: name) } catch {
                    // Another image of that name is here, which will do.
                    guard image(name) == nil else { throw error }
                    why = "; \(error.what)"
                }
            }
        }
        do throws(CommandError) { return try bring(source, as: name, login: login) } catch {
            if why.isEmpty, let digest = DomainImages.ordered(name, paths) {
                others.domain = DomainImages(digest, paths)
                if others.domain != nil, let image = try? bring(others, as: name) { return image }
            }
            throw CommandError(error.what + why, fix: error.fix, exitCode: error.exitCode)
        }
    }
}

extension DomainImages {
    /// The digest of an image by which the domain's hosts run it; nil where they run none of that name.
    static func ordered(_ name: ImageName, _ paths: MeshPaths) -> String? {
        StoredOrders.specs(in: paths).sorted { $0.key < $1.key }.lazy.compactMap { $0.value.images[name] }
            .first
    }
}
