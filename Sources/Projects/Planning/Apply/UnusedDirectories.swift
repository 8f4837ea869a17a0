// The user's directories of binds whose data has left them. Edits there still reach the service, and no service starts on the rest.

import AgentLogic
import Applications
import Identity
import Placement
import Workloads

struct UnusedDirectories {
    private let draft: PlanDraft

    init(_ draft: PlanDraft) { self.draft = draft }

    func refuseMounts(of workloads: [AppliedWorkload], exitCode: Int32 = 1) throws(PlanRefusal) {
        guard let view = draft.facts.domain?.view else { return }
        for workload in workloads {
            let spec: WorkloadSpec = workload.spec
            for case .path(let given) in workload.configuration.images.flatMap(\.volumes).map(\.source) {
                let path: String = MountRoles.whole(given, in: spec.directory)
                guard case .marks(let marks)? = draft.ask(.marks(path)),
                    let stale = StaleDirectory(marks, view),
                    !spec.mounts.contains(where: {
                        $0.path == path && spec.title(ofVolume: $0.volume) == stale.volume
                    })
                else { continue }
                throw .invalid(stale.problem.what, fix: stale.problem.fix, exitCode: exitCode)
            }
        }
    }

    /// - Parameter specs: of the domain, with their homes.
    func deliverEdits(for specs: [WorkloadSpec]) throws(PlanRefusal) {
        guard let domain = draft.facts.domain else { return }
        var seen: Set<String> = []
        for spec in specs {
            let (home, name): (String, WorkloadName) = (spec.placement.home, spec.workload)
            for mount in spec.mounts where mount.role == .data {
                let volume: String = spec.title(ofVolume: mount.volume)
                guard let origin = mount.origin, origin.host == domain.here, !origin.isOptional,
                    let record = domain.view.status(of: home)?.details.lineages?[volume], record.isMade,
                    record.location.isEmpty, seen.insert(volume).inserted,
                    case let bind = MovedBind(
                        volume: volume, directory: origin.path, home: home, workload: name),
                    case .edits(let edits)? = draft.ask(.edits(bind))
                else { continue }
                try deliver(edits, of: bind, at: mount.target, below: mount.subpath)
            }
        }
    }

    private func deliver(
        _ edits: MovedBind.Edits, of bind: MovedBind, at target: String, below subpath: String
    )
        throws(PlanRefusal)
    {
        if edits.isCleared, draft.facts.domain?.orders[bind.workload] == nil {
            draft.plan.notes.append(
                "warning: \(bind.directory) was emptied, but \(bind.workload) continues with its data on \(bind.home);"
                    + " for a fresh start: mesh down, then on \(bind.home): mesh volume remove \(bind.volume)"
            )
        }
        if edits.isTooLarge {
            draft.plan.notes.append(
                "warning: edits of \(bind.directory) don't reach \(bind.workload) on \(bind.home), because it has more than"
                    + " \(MovedBind.Edits.filesMaximum) files; copy them with mesh cp FILE \(bind.workload):\(target)"
            )
        }
        guard !edits.files.isEmpty else { return }
        guard edits.obstacle.isEmpty else {
            throw .invalid(
                "the edits of \(bind.paths(of: edits.files)) can't reach \(bind.workload): \(edits.obstacle); nothing was changed",
                fix:
                    "fix the cause, or move the data back: mesh volume move \(bind.directory) "
                    + "\(draft.facts.domain?.here ?? "")"
            )
        }
        if let file = edits.conflicts.first {
            let own: String = bind.paths(of: [file])
            let inner: String = file.isEmpty ? "" : "/" + file
            let theirs: String =
                "\(bind.workload):\(target)\(inner.hasPrefix(subpath) ? inner.dropFirst(subpath.count) : "")"
            throw .invalid(
                "\(bind.paths(of: edits.conflicts)) changed here, and \(theirs) changed on \(bind.home) too; nothing was changed",
                fix:
                    "keep the service's version with mesh cp \(theirs) \(own), or yours with mesh cp \(own) \(theirs)"
            )
        }
        draft.add(.deliverEdits(bind))
        draft.plan.notes.append(
            "note: \(bind.workload) on \(bind.home) gets the edits of \(bind.paths(of: edits.files))")
    }
}
