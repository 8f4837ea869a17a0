// Ends a launch when the lease of its service is over.
//
// A timer of the kernel kills the launcher at the deadline, and init and all programs die with it. That needs no process of
// mesh to be scheduled: it holds while the runner is dead or the launcher is stopped, and counts the time in which the host
// was suspended. The launcher only moves the timer on, whenever the runner has written a later deadline.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct LeaseWatch {
    /// When `act` is to be called, in nanoseconds.
    private(set) var next: UInt64 = 0
    private let path: String
    private var deadline: UInt64?

    /// Nil for a launch without a lease.
    init?() {
        guard let path = Directories.environment(LeaseFile.variableName) else { return nil }
        self.path = path
    }

    /// - Returns: whether the timer is set, and has yet to run out.
    @discardableResult
    mutating func act(at now: UInt64) -> Bool {
        if now >= next {
            next = now &+ LeaseFile.readingDuration.nanoseconds
            let content = FileBytes.read(path, limit: LeaseFile.bytes, followsLink: false) ?? []
            if let read = LeaseFile.deadline(in: content)?.nanoseconds, read != deadline,
                mesh_die_at(read) == 0
            {
                deadline = read
            }
        }
        return deadline.map { $0 > now } ?? false
    }
}
