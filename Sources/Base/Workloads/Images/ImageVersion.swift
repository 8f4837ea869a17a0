// A workload that specifies no version uses its image's tag, so that `web:1.4` and `web:2.0` can be distinguished.

import Identity
import Primitives

extension WorkloadConfiguration {
    /// The version that appears in certificates, and therefore in policies, records, metrics and `mesh policy split`.
    package var effectiveVersion: String {
        guard version == WorkloadConfiguration.noVersion, let image = images.first,
            let tag = (try? ContainerImageName(parsing: image.name))?.tag, tag != "latest",
            tag.utf8.count <= Limits.versionBytesMaximum
        else { return version }
        return tag
    }

    /// The version of a workload whose config specifies none.
    static let noVersion = "0"
}
