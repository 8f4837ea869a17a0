// Detects that this host wrote to the replicated store that all hosts share while its clock was ahead.
//
// Theory of operation
//
//   Other replicas reject changes with future timestamps. A replica's time never goes back, so they would reject all later
//   changes of this host's replica too. The runner therefore starts an empty replica, which the other hosts fill. The runner then
//   writes this host's status and its deployments again.
//
//   This host alone can't tell whether its clock was ahead then or is behind now. So before it empties the replica, the runner
//   waits for a heartbeat from another host whose certificate it has accepted according to the current clock.

import Identity
import Placement
import Primitives
import SystemIO
import Workloads

struct FutureStoreWriteDetector {
    /// How far the last recorded write time (`latest`) may be ahead of the clock, in seconds. Replicas tolerate five minutes of
    /// clock skew. This limit is lower, because `latest` may be a minute out of date and this host's clock may still be ahead.
    private static let leadSeconds: Int64 = 180
    private static let noteIntervalSeconds: Int64 = 60

    private let path: String
    /// The latest time at which this host's replica of the shared store was started or written to, in seconds since 1970. Updated
    /// at most once a minute.
    private var latest: Int64
    /// Whether the replica's data is deleted before its next start.
    var startsEmpty = false

    init(_ paths: MeshPaths) {
        path = paths.state + "/store-clock"
        latest = FileBytes.readText(path).flatMap { Int64($0) } ?? 0
    }

    func isLastWriteInFuture(at now: WallTime) -> Bool {
        latest - now.seconds > FutureStoreWriteDetector.leadSeconds
    }

    mutating func noteWrite(at now: WallTime) {
        guard now.seconds - latest >= FutureStoreWriteDetector.noteIntervalSeconds else { return }
        latest = now.seconds
        _ = FileBytes.replaceOrOverwrite(path, with: Array(String(latest).utf8))
    }

    mutating func reset() { (latest, startsEmpty) = (0, false) }
}
