// Pulls images tagged `latest` again, as Kubernetes does whenever it creates a Pod. mesh records which images were pulled,
// because imported or locally built images have no registry.

import HostSupport
import Images
import Workloads

extension ImageStore {
    /// Pulls the named images again if they came from a registry. If the registry is unreachable, the local image is used.
    func pullAgain(_ names: [String]) {
        for case let name? in Set(names).sorted().map({ try? ContainerImageName(parsing: $0) })
        where wasPulledFromRegistry(name) {
            do throws(CommandError) { _ = try fetchAndStore(ImageSource(of: name), as: name) } catch {
                warnOfFailedPull(name, error)
            }
        }
    }

    func warnOfFailedPull(_ name: ContainerImageName, _ error: CommandError) {
        UserNotices.send(
            "mesh: cannot pull \(name.shortName), using the local image: \(error.what)\n"
        )
    }
}
