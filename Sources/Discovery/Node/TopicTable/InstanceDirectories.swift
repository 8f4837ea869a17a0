// Directories of instances whose sidecar and launcher are both gone.

import Primitives
import Workloads

/// Which directories are watched over, and when one may be removed: its sidecar has ended and not come back,
/// and its launcher has ended. Only an instance's own directory below this user's is ever removed.
struct InstanceDirectories {
    private struct Directory {
        var path: String
        var launcherLives: Bool
        var hasLeft = false
    }

    private let paths: MeshPaths
    private var directories: [InstanceID: Directory] = [:]

    init(paths: MeshPaths) { self.paths = paths }

    /// False where the path isn't the instance's: it is left alone then.
    mutating func came(_ instance: InstanceID, _ path: String, launcherLives: Bool) -> Bool {
        guard path == paths.instanceDirectory(instance) else { return false }
        directories[instance] = Directory(path: path, launcherLives: launcherLives)
        return true
    }

    /// - Returns: the directory to be removed now, if it is time.
    mutating func left(_ instance: InstanceID) -> String? {
        directories[instance]?.hasLeft = true
        return takeIfOver(instance)
    }

    mutating func launcherEnded(_ instance: InstanceID) -> String? {
        directories[instance]?.launcherLives = false
        return takeIfOver(instance)
    }

    /// Whether a launcher's end is waited for, to remove what its sidecar left.
    var isWaiting: Bool { directories.values.contains { $0.hasLeft } }

    private mutating func takeIfOver(_ instance: InstanceID) -> String? {
        guard let directory = directories[instance], directory.hasLeft, !directory.launcherLives else {
            return nil
        }
        directories[instance] = nil
        return directory.path
    }
}
