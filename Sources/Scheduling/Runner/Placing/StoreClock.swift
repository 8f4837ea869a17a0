// Detects that this host wrote to the domain's store while its clock was ahead.
//
// Theory of operation
//
//   Other replicas refuse changes from the future, and a replica's time never goes back, so they would refuse all its later changes
//   too. The runner therefore begins a new replica. The other hosts fill it, and the runner writes its status and its orders again.
//
//   A clock that is behind looks the same from here. The runner waits until it hears another host, whose certificate it has
//   accepted by the present clock.

import Identity
import Placement
import Primitives
import SystemIO
import Workloads

struct StoreClock {
    /// Replicas follow a lead of five minutes. The rest allows for the note's age, and for the lead of this host's clock.
    private static let leadSeconds: Int64 = 180
    private static let noteIntervalSeconds: Int64 = 60

    private let path: String
    /// The latest time at which the replica was started or written to, in seconds since 1970.
    private var latest: Int64
    /// Whether the replica's next start is to be without its data.
    var startsEmpty = false

    init(_ paths: MeshPaths) {
        path = paths.state + "/store-clock"
        latest = FileBytes.text(path).flatMap { Int64($0) } ?? 0
    }

    func isAhead(of now: WallTime) -> Bool { latest - now.seconds > StoreClock.leadSeconds }

    mutating func noteWrite(at now: WallTime) {
        guard now.seconds - latest >= StoreClock.noteIntervalSeconds else { return }
        latest = now.seconds
        _ = FileBytes.replaceOrReuse(path, with: Array(String(latest).utf8))
    }

    mutating func forget() { (latest, startsEmpty) = (0, false) }
}
