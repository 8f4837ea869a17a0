// Updates the files embedded in a workload's deployment order to their current content when the workload is restarted. The rest
// of the spec is unchanged.

import Applications
import Identity
import Orders
import Primitives
import Workloads

struct DeployedFileRefresher {
    private let draft: ChangePlanBuilder
    private let scope: DeploymentOrderScope
    /// The project directory from which files that another host applied are read. If nil, those files aren't checked for edits.
    private let checkout: String?
    private var here: String { scope == .host ? "" : draft.facts.domain?.localHostName ?? "" }

    init(_ draft: ChangePlanBuilder, _ scope: DeploymentOrderScope, checkout: String?) {
        self.draft = draft
        self.scope = scope
        self.checkout = checkout
    }

    func specWithRefreshedFiles(_ applied: WorkloadSpec) throws(PlanRefusal) -> WorkloadSpec {
        if scope == .domain, applied.composeOrigin == nil, applied.fileOrigins.isEmpty,
            applied.files.contains(where: { GeneratedVolumeNaming.isSingleFileVolumeName($0.name) })
        {
            draft.plan.notes.append(
                "warning: \(applied.workload) keeps the mounted files that an earlier release has applied; "
                    + "up -d sends later edits")
        }
        guard !applied.fileOrigins.isEmpty || !applied.projectDirectories.isEmpty,
            let configuration = applied.decodedConfiguration
        else { return applied }
        var spec: WorkloadSpec = applied
        for origin in applied.fileOrigins { try refreshEmbeddedFile(origin, in: &spec, configuration) }
        for index in spec.mounts.indices { try refreshMountedDirectory(mountIndex: index, in: &spec) }
        let others = Set(applied.fileOrigins.map(\.host) + applied.projectDirectories.map(\.host))
        if let host = others.subtracting([here]).min() {
            draft.plan.notes.append(
                "note: \(spec.workload) keeps the mounted files that \(host) has applied; restart it there to use "
                    + "edits on that host")
        }
        guard spec != applied else { return applied }
        let changed: WorkloadSpec = spec.embeddingConfiguration(configuration, runningSpec: nil)
        return scope == .domain ? draft.addingSaltIfMissing(to: changed) : changed
    }

    /// Maps a path on the host that applied the spec to the corresponding path in this command's checkout.
    private func mapToLocalProjectDirectory(_ path: String, from spec: WorkloadSpec) -> String? {
        checkout.map {
            MountRoleAssigner.absolutePath(
                MountRoleAssigner.relativePath(path, to: spec.sourceDirectory), in: $0)
        }
    }

    private func cannotDeliverEditError(path: String, spec: WorkloadSpec) -> PlanRefusal {
        .invalid(
            "\(path) differs from the files of \(spec.workload), and a restart can't deliver it from here; nothing "
                + "was changed",
            fix: "deploy the edit with up -d, or restart the service outside the project's directory")
    }

    private func refreshEmbeddedFile(
        _ origin: EmbeddedFileSource, in spec: inout WorkloadSpec, _ configuration: WorkloadConfiguration
    ) throws(PlanRefusal) {
        guard let name = origin.embeddedFileName(in: configuration),
            let path = origin.host == here ? origin.path : mapToLocalProjectDirectory(origin.path, from: spec)
        else { return }
        guard let edited = draft.queryFiles(.file(path, confinement: origin.confinement)).first else {
            guard origin.host == here else { return }
            return draft.plan.notes.append(
                "warning: \(path) is missing, unreadable or too large, so \(spec.workload) keeps its applied content"
            )
        }
        let index: Int? = spec.files.firstIndex { $0.name == name }
        let current: EmbeddedFile? =
            index.map { spec.files[$0] }
            ?? draft.queryFiles(.storedVolume(spec.qualifiedName(ofVolume: name))).first
        guard current?.content != edited.content else { return }
        guard current != nil else {
            return draft.plan.notes.append("note: an edit of \(path) reaches \(spec.workload) only by up -d")
        }
        guard origin.host == here, let index else { throw cannotDeliverEditError(path: path, spec: spec) }
        spec.files[index].content = edited.content
        guard spec.files.reduce(0, { $0 + $1.content.count }) <= Limits.carriedBytesMaximum else {
            throw cannotDeliverEditError(path: path, spec: spec)
        }
    }

    private func refreshMountedDirectory(mountIndex index: Int, in spec: inout WorkloadSpec)
        throws(PlanRefusal)
    {
        guard let files = spec.mounts[index].files,
            let path = files.host == here
                ? files.path : checkout.map({ MountRoleAssigner.absolutePath(files.relativePath, in: $0) }),
            let archive = draft.queryArchive(of: path), archive.digest != files.digest,
            files.host == here || !archive.isEmpty
        else { return }
        guard files.host == here else { throw cannotDeliverEditError(path: path, spec: spec) }
        spec.mounts[index].files?.digest = archive.digest
        draft.add(.storeDirectory(path, digest: archive.digest))
        draft.add(.offerFiles([archive.digest: [spec.workload]], isForManagers: false))
    }
}
