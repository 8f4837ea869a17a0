// Flags that describe an instance's state. They decide whether dependencies are met, and show `mesh apply` the rollout's progress.

import Primitives
import Workloads

package struct InstanceStateFlags: OptionSet, Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) { self.rawValue = rawValue }

    /// The instance's program is running, or has run to completion.
    package static let started = InstanceStateFlags(rawValue: 1)
    /// The instance passes its health check, or has none and is ready.
    package static let healthy = InstanceStateFlags(rawValue: 2)
    /// The instance's last run ended with exit code 0.
    package static let succeeded = InstanceStateFlags(rawValue: 4)
    /// The instance's program didn't fail immediately after starting. A ready or completed instance normally has this flag too.
    package static let settled = InstanceStateFlags(rawValue: 8)
    /// The instance has exited unexpectedly.
    package static let ended = InstanceStateFlags(rawValue: 16)
    package static let unhealthy = InstanceStateFlags(rawValue: 32)
    /// The instance's program has failed, and its spec allows no further start.
    package static let failed = InstanceStateFlags(rawValue: 64)
    /// The instance's current execution must never be started a second time. So the instance isn't moved to another host.
    package static let once = InstanceStateFlags(rawValue: 128)

    package static let ready: InstanceStateFlags = [.started, .healthy, .settled]
    package static let completed: InstanceStateFlags = [.started, .succeeded, .settled]

    /// Creates the flags to assume for an instance in the given phase if its host reports none. Hosts omit flags that equal these
    /// defaults, and hosts of earlier releases report no flags at all.
    init(usualFor standing: HostStatus.InstanceAssignment.AssignmentPhase) {
        switch standing {
        case .ready, .leaving: self = .ready
        case .completed: self = .completed
        case .starting, .ending: self = []
        }
    }

    func satisfiesDependency(_ condition: StartDependency.Condition) -> Bool {
        switch condition {
        case .started: contains(.started)
        case .healthy: contains(.healthy)
        case .completed: contains(.succeeded)
        }
    }
}
