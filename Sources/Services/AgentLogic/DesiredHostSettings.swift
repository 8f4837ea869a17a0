// A host's scheduling status (such as cordoned or drained) and labels. The next order (stored decision) about the host is derived
// from these settings. Does no I/O.

import Orders
import Placement

package struct DesiredHostSettings: Equatable {
    /// The host's scheduling status, as the raw value of a `HostStatus.SchedulingStatus`; `PlacementOrder.removedDuty` for a
    /// removed host.
    package var duty: String = HostStatus.SchedulingStatus.open.rawValue
    package var labels: [String: String] = [:]

    /// Reads the settings from `last`, the latest order (stored decision) about the host, or else from the host's status. `last`
    /// takes precedence because an absent host's status may not reflect it.
    package init(of name: String, after last: PlacementOrder?, _ view: VolumePlacementView) {
        let present: HostStatus? = view.status(of: name)
        // Ignore the previous settings of a host that has rejoined after being removed, because it may now be a different machine.
        if case .host(_, let duty, let labels)? = last?.subject,
            duty != PlacementOrder.removedDuty || present == nil && last?.hostKeyID == nil
        {
            (self.duty, self.labels) = (duty, labels)
        } else if let status = present ?? view.list.formerStatuses.first(where: { $0.host == name }) {
            (duty, labels) = (status.duty.rawValue, status.labels)
        }
    }
}
