// A host's labels, and whether it accepts workloads (it may be cordoned or drained, for example). The next stored decision about
// the host, a `PlacementOrder`, is derived from these settings. Does no I/O.

import Orders
import Placement

package struct DesiredHostSettings: Equatable {
    /// Whether the host accepts workloads, as the raw value of a `HostStatus.SchedulingStatus`. For a host that was removed from
    /// the domain, the value is `PlacementOrder.removedDuty`.
    package var duty: String = HostStatus.SchedulingStatus.open.rawValue
    package var labels: [String: String] = [:]

    /// Reads the settings from `last`, the latest stored decision about the host, or else from the status that the host reports.
    /// `last` takes precedence, because a host that is offline may not have applied that decision.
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
