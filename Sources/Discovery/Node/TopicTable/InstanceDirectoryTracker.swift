// Cleanup of the directories of instances whose sidecar and launcher have both exited.

import Primitives
import Workloads

/// Tracks instance directories, and decides when one may be removed: after both its sidecar and its launcher have exited. A path
/// is tracked only if it is that instance's own directory under this user's paths.
struct InstanceDirectoryTracker {
    private struct TrackedDirectory {
        var path: String
        var launcherLives: Bool
        var hasLeft = false
    }

    private let paths: MeshPaths
    private var directories: [InstanceID: TrackedDirectory] = [:]

    init(paths: MeshPaths) { self.paths = paths }

    /// Starts tracking an instance's directory. Returns false and tracks nothing if `path` isn't that instance's directory.
    mutating func startTracking(
        _ instance: InstanceID, directory path: String, isLauncherRunning launcherLives: Bool
    )
        -> Bool
    {
        guard path == paths.instanceDirectory(instance) else { return false }
        directories[instance] = TrackedDirectory(path: path, launcherLives: launcherLives)
        return true
    }

    /// Records that an instance's sidecar has exited. Returns the instance's directory if that can now be removed.
    mutating func removableDirectoryAfterSidecarExit(of instance: InstanceID) -> String? {
        directories[instance]?.hasLeft = true
        return takePathIfAbandoned(instance)
    }

    mutating func recordLauncherExit(_ instance: InstanceID) -> String? {
        directories[instance]?.launcherLives = false
        return takePathIfAbandoned(instance)
    }

    /// Whether an instance's sidecar has exited, and the removal of its directory waits for the launcher to exit too.
    var hasPendingRemovals: Bool { directories.values.contains { $0.hasLeft } }

    private mutating func takePathIfAbandoned(_ instance: InstanceID) -> String? {
        guard let directory = directories[instance], directory.hasLeft, !directory.launcherLives else {
            return nil
        }
        directories[instance] = nil
        return directory.path
    }
}
