// Which images are meant by the names that a workload's config has, as they were when it was applied.

import Primitives

package struct ImageDigests: Hashable, Sendable {
    /// By their whole names.
    private var digests: [String: String] = [:]
    /// Of whatever name: so it was written while a workload had one image alone.
    private var only: String?

    package init() {}

    /// `docker.io/library/nginx:1.27=sha256:…`, one a word.
    package init(parsing text: String) {
        for word in text.split(separator: " ").prefix(Limits.workloadProgramsMaximum + 1) {
            let parts = word.split(separator: "=", maxSplits: 1).map(String.init)
            guard let digest = parts.last, ImageName.isDigest(digest) else { continue }
            if parts.count == 2 { digests[parts[0]] = digest } else { only = digest }
        }
    }

    package subscript(name: ImageName) -> String? {
        get { digests[name.full] ?? only }
        set { digests[name.full] = newValue }
    }

    package var text: String {
        (digests.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" } + [only].compactMap { $0 })
            .joined(separator: " ")
    }

    package var isEmpty: Bool { digests.isEmpty && only == nil }

    /// Whether one of the same name is another one there.
    package func differs(from other: ImageDigests) -> Bool {
        if let only, let theirs = other.only { return only != theirs }
        return digests.contains { name, digest in other.digests[name].map { $0 != digest } ?? false }
    }
}
