// Keeps a writable bind mount pointing at its previous directory when the project is applied from another checkout, if that
// checkout has none of the mount's files. This applies only if the mount is still deployed, or if the project arrived over ssh.

import Applications
import Identity
import Workloads

struct BindMountDirectoryPreserver {
    private let draft: ChangePlanBuilder
    /// Whether the project arrived over ssh, and so is in a directory that the user didn't choose.
    private let isReceived: Bool

    init(_ draft: ChangePlanBuilder, isReceived: Bool) {
        self.draft = draft
        self.isReceived = isReceived
    }

    func keepPreviousDirectories(of workloads: inout [WorkloadToApply]) {
        let ordered = Set(
            draft.facts.specs.flatMap { spec in spec.mounts.map { spec.qualifiedName(ofVolume: $0.volume) } })
        for (index, workload) in workloads.enumerated() {
            for (number, mount) in workload.spec.mounts.enumerated() where mount.isBackedByImplicitVolume {
                let volume: String = workload.spec.qualifiedName(ofVolume: mount.volume)
                guard let path = mount.origin?.path, !path.isEmpty,
                    let former = draft.queryText(.bindDirectory(volume)), former != path,
                    draft.exists(former),
                    draft.queryText(.realPath(former)) != draft.queryText(.realPath(path))
                else { continue }
                let isKept: Bool =
                    draft.plannedPathState(of: path) != .filled && (isReceived || ordered.contains(volume))
                if isKept { workloads[index].spec.mounts[number].origin?.path = former }
                let note: String =
                    isKept
                    ? "note: \(path) has no files, so the bind stays at \(former)"
                    : "note: \(path) replaces \(former) as a bind; the former directory keeps its files"
                if !draft.plan.notes.contains(note) { draft.plan.notes.append(note) }
            }
        }
    }
}
