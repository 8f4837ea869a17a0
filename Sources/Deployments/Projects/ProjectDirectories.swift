// Packs the read-only directories of a project for a domain's orders.

import HostClient
import HostSupport
import Identity
import SystemIO
import Volumes
import Workloads

struct ProjectDirectories {
    /// The workloads of each archive that no standing order names.
    private(set) var new: [String: [WorkloadName]] = [:]
    private(set) var notes: [String] = []
    /// By path, since services may share a directory.
    private var digests: [String: String] = [:]
    private let paths: MeshPaths
    private let isDryRun: Bool

    init(_ paths: MeshPaths, isDryRun: Bool) {
        self.paths = paths
        self.isDryRun = isDryRun
    }

    /// Gives each such mount its files. On a host alone it is an ordinary bind, and so is an empty directory.
    mutating func settle(_ spec: inout WorkloadSpec, after standing: WorkloadSpec?, in scope: OrderScope)
        throws(CommandError)
    {
        for (index, mount) in spec.mounts.enumerated() where mount.role == .project && scope == .domain {
            spec.mounts[index].files = try files(
                of: mount, in: spec, after: standing?.mount(like: mount)?.files)
        }
        spec.mounts.removeAll { $0.role == .project && $0.files == nil }
    }

    private mutating func files(of mount: Mount, in spec: WorkloadSpec, after standing: ProjectDirectory?)
        throws(CommandError) -> ProjectDirectory?
    {
        guard let path = mount.path, let here = ImageHost.ownName(paths) else { return nil }
        let relative = String(path.dropFirst(spec.directory.count + 1))
        let former: ProjectDirectory? = standing?.relativePath == relative ? standing : nil
        // A checkout that lacks the files says nothing against them.
        if FileBytes.names(in: path).isEmpty,
            former?.host != here || former?.path != path || FileStatus(path) == nil
        {
            if former != nil {
                notes.append(
                    "note: \(path) has no files here, so \(spec.workload) keeps those that were applied before"
                )
            }
            return former
        }
        let digest: String = if let known = digests[path] { known } else { try pack(path) }
        digests[path] = digest
        // The same files from another checkout change nothing, unless the first one has moved.
        if let former, former.digest == digest, former.host != here || FileStatus(former.path) != nil {
            return former
        }
        if former?.digest != digest { new[digest, default: []].append(spec.workload) }
        return ProjectDirectory(digest: digest, host: here, path: path, relativePath: relative)
    }

    private func pack(_ path: String) throws(CommandError) -> String {
        let bytes: [UInt8]
        do { bytes = try FileArchive(directory: path).encoded() } catch {
            throw CommandError(
                "\(path) can't travel, since \(error.what)", fix: "apply it again", exitCode: 2)
        }
        let digest: String = FileArchive.digest(of: bytes)
        if !isDryRun { try ProjectStore(paths).keep(bytes, as: digest) }
        return digest
    }
}
