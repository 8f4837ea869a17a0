// Detects that this host wrote to the domain's store while its clock was ahead.
//
// Theory of operation
//
//   Other replicas reject changes from the future, and a replica's time never goes back, so they would reject all its later changes
//   too. The runner therefore starts an empty replica. The other hosts fill it, and the runner rewrites its status and its orders.
//
//   A clock that is now behind looks the same locally. So the runner first waits for a heartbeat from another host, whose
//   certificate it has accepted according to the current clock.

import Identity
import Placement
import Primitives
import SystemIO
import Workloads

struct StoreClockSkewDetector {
    /// How far `latest` may be ahead of the clock, in seconds. This is less than the five minutes that replicas tolerate, because
    /// `latest` may be a minute old and this host's clock may still be ahead.
    private static let leadSeconds: Int64 = 180
    private static let noteIntervalSeconds: Int64 = 60

    private let path: String
    /// The latest time at which the replica was started or written to, in seconds since 1970. Updated at most once a minute.
    private var latest: Int64
    /// Whether the replica's data is deleted before its next start.
    var startsEmpty = false

    init(_ paths: MeshPaths) {
        path = paths.state + "/store-clock"
        latest = FileBytes.readText(path).flatMap { Int64($0) } ?? 0
    }

    func isLastWriteInFuture(at now: WallTime) -> Bool {
        latest - now.seconds > StoreClockSkewDetector.leadSeconds
    }

    mutating func noteWrite(at now: WallTime) {
        guard now.seconds - latest >= StoreClockSkewDetector.noteIntervalSeconds else { return }
        latest = now.seconds
        _ = FileBytes.replaceOrOverwrite(path, with: Array(String(latest).utf8))
    }

    mutating func reset() { (latest, startsEmpty) = (0, false) }
}
