// The details of an instance's state, by which needs are met and `mesh apply` knows how far it has come.

import Primitives
import Workloads

package struct InstanceFlags: OptionSet, Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) { self.rawValue = rawValue }

    /// The instance's program runs, or has run to its end.
    package static let started = InstanceFlags(rawValue: 1)
    /// The instance passes its health check, or has none and is ready.
    package static let healthy = InstanceFlags(rawValue: 2)
    /// The instance's last run ended with exit code 0.
    package static let succeeded = InstanceFlags(rawValue: 4)
    /// The instance follows its spec, and didn't end at once.
    package static let settled = InstanceFlags(rawValue: 8)
    /// The instance has ended unexpectedly.
    package static let ended = InstanceFlags(rawValue: 16)
    package static let unhealthy = InstanceFlags(rawValue: 32)
    /// The instance's program has failed, and its spec allows no further start.
    package static let failed = InstanceFlags(rawValue: 64)
    /// The instance runs, and its run is never begun twice. So it isn't handed over.
    package static let once = InstanceFlags(rawValue: 128)

    package static let ready: InstanceFlags = [.started, .healthy, .settled]
    package static let completed: InstanceFlags = [.started, .succeeded, .settled]

    /// The default flags, which hosts leave out of their status; hosts of earlier releases state none.
    init(usualFor standing: HostStatus.Assignment.Standing) {
        switch standing {
        case .ready, .leaving: self = .ready
        case .completed: self = .completed
        case .starting, .ending: self = []
        }
    }

    func meets(_ condition: Need.Condition) -> Bool {
        switch condition {
        case .started: contains(.started)
        case .healthy: contains(.healthy)
        case .completed: contains(.succeeded)
        }
    }
}
