// Decides whether a service starts with the directories that its user has emptied or replaced, although its volumes are blocked.

import Identity
import Placement

/// A blocked volume in a workload's group.
package struct VolumeHold {
    let reason: LineageRecord.Hold.Reason
    /// The user's directory of a bind; empty for other volumes.
    let location: String
    /// Whether no host has anything that the directory could be compared with.
    let isOnlyInstance: Bool
    /// Whether the workload itself mounts the volume.
    let isMounted: Bool
    let description: String

    package init(
        _ reason: LineageRecord.Hold.Reason, location: String, isOnlyInstance: Bool, isMounted: Bool,
        description: String
    ) {
        (self.reason, self.location, self.description) = (reason, location, description)
        (self.isOnlyInstance, self.isMounted) = (isOnlyInstance, isMounted)
    }
}

enum ResetPlanner {
    /// Users reset a service by removing it with its files. All blocked volumes of its group must look like such a reset.
    static func plan(_ state: AwaitedState, _ draft: PlanDraft) {
        guard state.acceptsOnlyInstance, case .holds(let holds)? = draft.ask(.holds(state.name, state.scope)),
            let own = holds.first(where: \.isMounted), holds.allSatisfy({ isReset($0, state) })
        else { return }
        let fate: String = own.isOnlyInstance ? "it has no copy" : "its copy is set aside"
        draft.add(
            .acceptVolumes(
                of: state.name, state.scope,
                notice:
                    "note: \(own.description); \(fate), and \(state.name) starts with the data that is there now"
            ))
    }

    private static func isReset(_ hold: VolumeHold, _ state: AwaitedState) -> Bool {
        guard state.isFirstStart, !hold.location.isEmpty else { return hold.isOnlyInstance }
        return hold.isOnlyInstance || hold.reason == .emptied
            || hold.reason == .foreign && state.newDirectories.contains(hold.location)
    }
}
