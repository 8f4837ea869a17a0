// The version of a workload that names none: its image's tag, so that `web:1.4` and `web:2.0` are told apart.

import Identity
import Primitives

extension WorkloadConfiguration {
    /// As certificates have it, and so policies, records, metrics and `mesh policy split`.
    package var statedVersion: String {
        guard version == WorkloadConfiguration.noVersion, let image = images.first,
            let tag = (try? ImageName(parsing: image.name))?.tag, tag != "latest",
            tag.utf8.count <= Limits.versionBytesMaximum
        else { return version }
        return tag
    }

    /// Where the file gives none.
    static let noVersion = "0"
}
