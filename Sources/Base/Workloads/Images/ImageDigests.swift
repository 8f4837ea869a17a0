// The digests that a config's image names resolved to when it was applied.

import Primitives

package struct ImageDigests: Hashable, Sendable {
    /// The digests, keyed by the images' full names.
    private var digests: [String: String] = [:]
    /// A digest without an image name. This comes from the older format, in which a workload had only one image.
    private var only: String?

    package init() {}

    /// Parses space-separated entries such as `docker.io/library/nginx:1.27=sha256:…`.
    package init(parsing text: String) {
        for word in text.split(separator: " ").prefix(Limits.workloadProgramsMaximum + 1) {
            let parts = word.split(separator: "=", maxSplits: 1).map(String.init)
            guard let digest = parts.last, ContainerImageName.isDigest(digest) else { continue }
            if parts.count == 2 { digests[parts[0]] = digest } else { only = digest }
        }
    }

    package subscript(name: ContainerImageName) -> String? {
        get { digests[name.fullName] ?? only }
        set { digests[name.fullName] = newValue }
    }

    package var text: String {
        (digests.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" } + [only].compactMap { $0 })
            .joined(separator: " ")
    }

    package var isEmpty: Bool { digests.isEmpty && only == nil }

    /// Whether an image of the same name has a different digest in `other`.
    package func differs(from other: ImageDigests) -> Bool {
        if let only, let theirs = other.only { return only != theirs }
        return digests.contains { name, digest in other.digests[name].map { $0 != digest } ?? false }
    }
}
