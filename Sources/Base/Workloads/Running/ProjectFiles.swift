// The files of a project that the domain keeps beside its orders. A spec names each archive of them by its SHA-256.
//
//   STATE/projects/DIGEST         an archive (`FileArchive`)
//                 /DIGEST.tree    the files of a directory's archive, which a workload mounts

import Identity
import Primitives

/// A read-only directory of a project, as it was applied.
package struct ProjectDirectory: Hashable, Sendable {
    package var digest: String
    /// The applying host, which mounts the directory itself in place of the archive.
    package var host: String
    /// The directory's whole path on that host.
    package var path: String
    /// The same below the project's directory; empty for that directory itself.
    package var relativePath: String

    package init(digest: String, host: String, path: String, relativePath: String) {
        self.digest = digest
        self.host = host
        self.path = path
        self.relativePath = relativePath
    }

    var item: CBOR { .texts([digest, host, path, relativePath]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "project directory", atLeast: 4)
        try self.init(
            digest: fields.text(0), host: fields.text(1), path: fields.text(2), relativePath: fields.text(3))
        // Both become parts of paths.
        try fields.require(
            digest.isArchiveDigest && (relativePath.isEmpty || relativePath.isPlainRelativePath))
    }
}

/// The files that `mesh apply` has read, for `mesh config export`.
package struct AppliedSource: Hashable, Sendable {
    package var digest: String
    /// The applying host; empty if it was in no domain.
    package var host: String
    package var time: WallTime

    package init(digest: String, host: String, time: WallTime) {
        self.digest = digest
        self.host = host
        self.time = time
    }

    /// The files that were applied last, by namespace.
    package static func latest(of specs: [WorkloadSpec]) -> [String: AppliedSource] {
        Dictionary(specs.compactMap { spec in spec.appliedSource.map { (spec.workload.namespace, $0) } }) {
            $0.time < $1.time ? $1 : $0
        }
    }

    var item: CBOR { .array([.text(digest), .text(host), time.item]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "applied files", atLeast: 3)
        try self.init(digest: fields.text(0), host: fields.text(1), time: fields.wallTime(2))
        try fields.require(digest.isArchiveDigest)
    }
}

extension WorkloadSpec {
    package var projectDirectories: [ProjectDirectory] { mounts.compactMap(\.files) }
}

extension MeshPaths {
    package var projectsDirectory: String { state + "/projects" }
    package func projectArchive(_ digest: String) -> String { "\(projectsDirectory)/\(digest)" }
    package func projectTree(_ digest: String) -> String { projectArchive(digest) + ".tree" }
}

extension String {
    package var isArchiveDigest: Bool { ImageName.isDigest("sha256:" + self) }

    /// Whether the path names something below a directory, without `.` and `..`.
    package var isPlainRelativePath: Bool {
        !utf8.contains(0)
            && utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).allSatisfy {
                !$0.isEmpty && !$0.elementsEqual(".".utf8) && !$0.elementsEqual("..".utf8)
            }
    }
}
