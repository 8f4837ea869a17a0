// Archives a project's read-only directories, and adds references to the archives to the domain's deployment orders.

import Identity
import Orders
import Workloads

struct ProjectDirectoryArchiver {
    /// Maps each archive's digest to the workloads that will use the archive, but whose current deployments don't refer to it yet.
    private(set) var new: [String: [WorkloadName]] = [:]
    private var stored: Set<String> = []
    private let draft: ChangePlanBuilder

    init(_ draft: ChangePlanBuilder) { self.draft = draft }

    /// Attaches an archive to each mount of a read-only project directory. If the workload is deployed to this host alone, the
    /// mount stays an ordinary bind mount. The same applies to a missing or empty directory that wasn't archived before.
    mutating func attachArchivesToMounts(
        of spec: inout WorkloadSpec, previousSpec current: WorkloadSpec?, in scope: DeploymentOrderScope
    ) {
        for (index, mount) in spec.mounts.enumerated() where mount.role == .project && scope == .domain {
            spec.mounts[index].files = makeOrReuseArchiveReference(
                for: mount, in: spec, previous: current?.mount(withSameTargetAs: mount)?.files)
        }
        spec.mounts.removeAll { $0.role == .project && $0.files == nil }
    }

    private mutating func makeOrReuseArchiveReference(
        for mount: Mount, in spec: WorkloadSpec, previous current: ArchivedProjectDirectory?
    )
        -> ArchivedProjectDirectory?
    {
        guard let path = mount.path, let here = draft.facts.domain?.localHostName else { return nil }
        let relative = String(path.dropFirst(spec.directory.count + 1))
        let former: ArchivedProjectDirectory? = current?.relativePath == relative ? current : nil
        let archive: DirectoryArchiveSummary? = draft.queryArchive(of: path)
        // If the directory is missing or empty, keep the files that were deployed before, because a second checkout of the
        // project may simply be incomplete. The exception is an empty directory at the same host and path as before.
        guard let archive, !archive.isEmpty || former?.host == here && former?.path == path else {
            if former != nil {
                draft.plan.notes.append(
                    "note: \(path) has no files here, so \(spec.workload) keeps the previously applied files"
                )
            }
            return former
        }
        let digest: String = archive.digest
        if stored.insert(digest).inserted { draft.add(.storeDirectory(path, digest: digest)) }
        // If identical files were deployed from another checkout of the project, keep referring to that checkout. The exception
        // is a checkout on this host whose path no longer exists.
        if let former, former.digest == digest, former.host != here || draft.exists(former.path) {
            return former
        }
        if former?.digest != digest { new[digest, default: []].append(spec.workload) }
        return ArchivedProjectDirectory(digest: digest, host: here, path: path, relativePath: relative)
    }
}
