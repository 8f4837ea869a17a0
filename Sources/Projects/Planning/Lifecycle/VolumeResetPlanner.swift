// Decides whether a service may start although mesh has blocked the use of its volumes. This applies when the user has emptied or
// replaced the volumes' directories.

import Identity
import Placement

/// A volume that mesh has blocked from use, with the reason. The volume belongs to a workload, or to another workload in the same
/// `VolumeGroup`.
package struct VolumeBlockDetails {
    let reason: VolumeIdentityRecord.StartBlocker.Reason
    /// The user's directory, if the volume backs a bind mount; otherwise empty.
    let location: String
    /// Whether no host has a copy of the volume to compare the directory with.
    let isOnlyInstance: Bool
    /// Whether the workload itself mounts the volume.
    let isMounted: Bool
    let description: String

    package init(
        _ reason: VolumeIdentityRecord.StartBlocker.Reason, location: String, isOnlyInstance: Bool,
        isMounted: Bool,
        description: String
    ) {
        (self.reason, self.location, self.description) = (reason, location, description)
        (self.isOnlyInstance, self.isMounted) = (isOnlyInstance, isMounted)
    }
}

enum VolumeResetPlanner {
    /// Unblocks a workload's volumes if the user appears to have reset the service, by removing the service and its files. Does
    /// nothing unless this appears true of every blocked volume in the workload's `VolumeGroup`.
    static func planUnblockingIfReset(_ state: WorkloadStartWait, _ draft: ChangePlanBuilder) {
        guard state.acceptsOnlyInstance,
            case .holds(let holds)? = draft.answerOrRecordQuery(.holds(state.name, state.scope)),
            let own = holds.first(where: \.isMounted),
            holds.allSatisfy({ appearsResetByUser($0, state: state) })
        else { return }
        let fate: String = own.isOnlyInstance ? "it has no copy" : "its copy is set aside"
        draft.add(
            .acceptVolumes(
                of: state.name, state.scope,
                notice:
                    "note: \(own.description); \(fate), and \(state.name) starts with the data that is there now"
            ))
    }

    private static func appearsResetByUser(_ hold: VolumeBlockDetails, state: WorkloadStartWait) -> Bool {
        guard state.isFirstStart, !hold.location.isEmpty else { return hold.isOnlyInstance }
        return hold.isOnlyInstance || hold.reason == .emptied
            || hold.reason == .foreign && state.newDirectories.contains(hold.location)
    }
}
