// The project files that the domain stores alongside its deployment orders. A spec refers to each archive by its SHA-256.
//
//   STATE/projects/DIGEST         an archive (`FileArchive`)
//                 /DIGEST.tree    the unpacked files of a directory's archive, which a workload mounts

import Identity
import Primitives

/// An archived read-only directory of a project, as it was when the project was applied.
package struct ArchivedProjectDirectory: Hashable, Sendable {
    package var digest: String
    /// The host on which the project was applied. That host mounts the original directory instead of the archive, unless the
    /// directory is missing or empty.
    package var host: String
    /// The directory's absolute path on `host`.
    package var path: String
    /// The directory's path relative to the project's directory; empty for the project's directory itself.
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
        // Validate the digest and the relative path, because both become parts of paths.
        try fields.require(
            digest.isArchiveDigest && (relativePath.isEmpty || relativePath.isPlainRelativePath))
    }
}

/// Refers to an archive of the config files that `mesh apply` has read. `mesh config export` uses the archive.
package struct AppliedConfigArchiveReference: Hashable, Sendable {
    package var digest: String
    /// The host on which the files were applied; empty if that host wasn't part of a domain (a group of joined hosts).
    package var host: String
    package var time: WallTime

    package init(digest: String, host: String, time: WallTime) {
        self.digest = digest
        self.host = host
        self.time = time
    }

    /// Returns the most recently applied files of each namespace.
    package static func latestArchivesByNamespace(in specs: [WorkloadSpec]) -> [String:
        AppliedConfigArchiveReference]
    {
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
    package var projectDirectories: [ArchivedProjectDirectory] { mounts.compactMap(\.files) }
}

extension MeshPaths {
    package var projectsDirectory: String { state + "/projects" }
    package func projectArchivePath(_ digest: String) -> String { "\(projectsDirectory)/\(digest)" }
    package func unpackedProjectDirectory(_ digest: String) -> String { projectArchivePath(digest) + ".tree" }
}

extension String {
    package var isArchiveDigest: Bool { ContainerImageName.isDigest("sha256:" + self) }

    /// Whether this is a relative path without empty, `.` or `..` components.
    package var isPlainRelativePath: Bool {
        !utf8.contains(0)
            && utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).allSatisfy {
                !$0.isEmpty && !$0.elementsEqual(".".utf8) && !$0.elementsEqual("..".utf8)
            }
    }
}
