// Plans how a user's edits reach a service whose bind mount data is stored somewhere other than the user's directory.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

struct BindMountEditPlanner {
    private let draft: ChangePlanBuilder
    private let scope: DeploymentOrderScope

    init(_ draft: ChangePlanBuilder, _ scope: DeploymentOrderScope) {
        self.draft = draft
        self.scope = scope
    }

    /// Adds plan operations that send the user's edits of bind-mounted files to wherever the workloads' data is stored.
    ///
    /// - Parameters:
    ///   - specs: the workloads' configurations, in which the hosts that store their volumes are already chosen.
    ///   - checkout: returns the directory of the file from which the command read a workload's configuration.
    func planEditDeliveries(for specs: [WorkloadSpec], checkoutDirectory checkout: (WorkloadSpec) -> String?)
        throws(PlanRefusal)
    {
        var seen: Set<String> = []
        for spec in specs {
            for mount in spec.mounts where mount.role == .data {
                let volume: String = spec.qualifiedName(ofVolume: mount.volume)
                guard let directory = localSourceDirectory(of: mount, checkoutDirectory: checkout(spec)),
                    seen.insert(volume).inserted,
                    mayBeStoredElsewhere(
                        volume: volume, thanDirectory: directory, homeHost: spec.placement.home),
                    case let bind = BindMountWithDataElsewhere(
                        volume: volume, directory: directory, home: scope == .host ? "" : spec.placement.home,
                        workload: spec.workload),
                    case .edits(let edits)? = draft.answerOrRecordQuery(.edits(bind))
                else { continue }
                try deliver(edits, of: bind, mount)
            }
        }
    }

    /// Returns the directory on this host that holds the user's files for a bind mount, or nil if there is none. A path outside
    /// the project is used only if the mount's data was first stored on this host.
    private func localSourceDirectory(of mount: Mount, checkoutDirectory checkout: String?) -> String? {
        guard let origin = mount.origin, mount.path != nil else { return nil }
        if scope == .host || origin.host == draft.facts.domain?.localHostName && !origin.isOptional {
            return origin.path
        }
        return checkout.flatMap { MountRoleAssigner.bindMountDirectory(of: mount, inCheckout: $0) }
    }

    /// Returns whether the volume's data may be stored somewhere other than `directory`. Also returns true if this host stores
    /// the volume, because `BindMountEditSender` examines local volumes itself.
    private func mayBeStoredElsewhere(volume: String, thanDirectory directory: String, homeHost home: String)
        -> Bool
    {
        guard scope == .domain, let domain = draft.facts.domain, home != domain.localHostName else {
            return true
        }
        guard let record = domain.view.status(of: home)?.details.lineages?[volume], record.isMade else {
            return false
        }
        guard !record.location.isEmpty else { return true }
        // Check whether the directory has the volume's identity marker (an extended attribute). On a network share, the user's
        // directory may be the same one that the service uses.
        guard case .marks(let marks)? = draft.answerOrRecordQuery(.marks(directory)) else { return false }
        return !marks.contains { $0.marker != nil && $0.marker?.id == record.lineage?.id }
    }

    private func deliver(
        _ edits: BindMountWithDataElsewhere.LocalEdits, of bind: BindMountWithDataElsewhere, _ mount: Mount
    )
        throws(PlanRefusal)
    {
        draft.plan.notes += warnings(
            about: edits, of: bind, mount: mount,
            isNewWorkload: draft.facts[scope]?.orders[bind.workload] == nil)
        if !(edits.files + edits.differing).isEmpty { draft.volumesWithOtherFiles.insert(bind.volume) }
        // Don't reject the plan if the host that stores the volume is down. The later wait for this service to start fails
        // anyway, and a rejection would block the project's other services.
        if edits.couldNotCompare { return }
        guard edits.obstacle.isEmpty, (edits.conflicts + edits.databases + edits.openFiles).isEmpty else {
            throw .blockedEdits(edits, of: bind, mount)
        }
        guard edits.isFirst || !edits.files.isEmpty else { return }
        draft.add(.deliverEdits(bind))
        if !edits.files.isEmpty {
            draft.plan.notes.append(
                "note: delivering the edits of \(bind.abbreviatedPathList(of: edits.files)) to \(bind.service)"
            )
        }
    }

    /// Returns the warnings and notes about a bind mount's edits.
    ///
    /// - Parameter isNew: whether the workload has no deployment order yet.
    private func warnings(
        about edits: BindMountWithDataElsewhere.LocalEdits, of bind: BindMountWithDataElsewhere,
        mount: Mount, isNewWorkload isNew: Bool
    )
        -> [String]
    {
        var lines: [String] = []
        if edits.isCleared, isNew {
            let place: String = bind.home.isEmpty ? "" : " on \(bind.home)"
            lines.append(
                "warning: \(bind.directory) was emptied, but \(bind.workload) continues with its data\(place);"
                    + " for a fresh start: mesh down, then\(place): mesh volume remove \(bind.volume)")
        }
        if edits.isTooLarge {
            lines.append(
                "warning: edits of \(bind.directory) don't reach \(bind.service), because it has more than"
                    + " \(BindMountWithDataElsewhere.LocalEdits.filesMaximum) files; copy them with mesh cp FILE \(bind.workload):\(mount.target)"
            )
        }
        if !edits.differing.isEmpty {
            lines.append(
                "note: \(bind.abbreviatedPathList(of: edits.differing)) differs from the files of \(bind.service), which the service,"
                    + " a restore or another checkout has changed; see mesh volume edits \(bind.volume)")
        }
        if edits.couldNotCompare {
            lines.append(
                "warning: the files in \(bind.directory) may differ from those of \(bind.service), and were not delivered: "
                    + edits.obstacle)
        }
        return lines
    }
}

extension BindMountWithDataElsewhere.LocalEdits {
    /// Whether the user's files couldn't be compared with the volume on the host that stores it, and no file is known to be edited.
    fileprivate var couldNotCompare: Bool { !obstacle.isEmpty && (isFirst || files.isEmpty) }
}
