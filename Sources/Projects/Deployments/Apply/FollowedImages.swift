// Kubernetes fetches an image of the tag `latest` again whenever a Pod is made. One that was imported or built here has no
// registry to ask, and so mesh notes which ones were fetched.

import HostSupport
import Images
import Workloads

extension ImageStore {
    /// Fetches these images again. If a registry is unreachable, the local image stays.
    func follow(_ names: [String]) {
        for case let name? in Set(names).sorted().map({ try? ImageName(parsing: $0) }) where isFetched(name) {
            do throws(CommandError) { _ = try bring(ImageSource(of: name), as: name) } catch {
                warnOfStale(name, error)
            }
        }
    }

    func warnOfStale(_ name: ImageName, _ error: CommandError) {
        Notices.send(
            "mesh: cannot pull \(name.familiar), using the local image: \(error.what)\n"
        )
    }
}
