// Kills the launcher and its programs when the service's lease (a time-limited permission to run) expires.
//
// A kernel timer kills the launcher at the deadline, and init and all programs die with the launcher. No mesh process has to be
// scheduled for that, so the timer works while the runner is dead or the launcher is stopped. The timer also counts the time
// during which the host was suspended. The launcher only resets the timer whenever the runner writes a new deadline.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct LeaseExpiryKillTimer {
    /// The monotonic time at which to call `refreshDeadlineAndCheckLease`, in nanoseconds.
    private(set) var next: UInt64 = 0
    private let path: String
    private var deadline: UInt64?

    /// Returns nil if the environment names no lease file, which means that the service needs no time-limited permission to run.
    init?() {
        guard let path = MeshDirectorySetup.environmentVariable(LeaseDeadlineFile.variableName) else {
            return nil
        }
        self.path = path
    }

    /// Rereads the lease file if due, and updates the kill timer. Returns whether the timer is set and hasn't expired.
    @discardableResult
    mutating func refreshDeadlineAndCheckLease(at now: UInt64) -> Bool {
        if now >= next {
            next = now &+ LeaseDeadlineFile.readingDuration.nanoseconds
            let content = FileBytes.read(path, limit: LeaseDeadlineFile.bytes, followsLink: false) ?? []
            if let read = LeaseDeadlineFile.decodeDeadline(from: content)?.nanoseconds, read != deadline,
                mesh_die_at(read) == 0
            {
                deadline = read
            }
        }
        return deadline.map { $0 > now } ?? false
    }
}
