// The differences between two specs of a workload, by the names that people know. Typed configs are compared, never their texts.

import SidecarProtocol

package struct SpecDifference: Hashable, Sendable {
    /// Those that need another start of the program.
    package private(set) var fixed: [String]
    /// The changed keys, and all else that a running program can follow.
    package private(set) var names: [String]
    /// Whether its sidecar has to take something over.
    package let isLive: Bool

    package init(
        from old: Wish, _ oldConfiguration: WorkloadConfiguration, to wish: Wish,
        _ configuration: WorkloadConfiguration
    ) {
        var (before, after) = (oldConfiguration, configuration)
        (before.place, after.place) = (old.place, wish.place)
        let keys = ConfigurationKey.all.filter { $0.differs(before, after) }
        isLive = keys.contains { $0.change == .live }
        fixed = keys.filter(\.needsStart).map(\.name)
        if old.folder != wish.folder { fixed.append("its folder") }
        if old.ownEnvironment != wish.ownEnvironment { fixed.append("its variables") }
        if wish.images.differs(from: old.images) { fixed.append("its image") }
        if old.preparation != wish.preparation { fixed.append("what comes before its start") }
        if old.files != wish.files { fixed.append("its files") }
        if old.schedule.isSet != wish.schedule.isSet { fixed.append("schedule") }
        names = keys.map(\.name)
        if old.published != wish.published, !names.contains("publish") { names.append("publish") }
        if old.labels != wish.labels { names.append("labels") }
        if old.patience != wish.patience { names.append("its stop timeout") }
        if old.health != wish.health, !names.contains("health") { names.append("health") }
    }
}

extension ConfigurationKey {
    package var needsStart: Bool { change == .fixed || change == .atNextStart }
}
