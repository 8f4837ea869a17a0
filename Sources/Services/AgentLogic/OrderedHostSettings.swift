// A host's duty (such as cordoned or drained) and labels, from which its next host order is derived. Does no I/O.

import Orders
import Placement

package struct OrderedHostSettings: Equatable {
    /// The raw value of a `HostStatus.SchedulingStatus`, or `PlacementOrder.removedDuty`.
    package var duty: String = HostStatus.SchedulingStatus.open.rawValue
    package var labels: [String: String] = [:]

    /// Reads the settings from the host's last order, or else from its status. The order takes precedence because the status of
    /// an absent host may not reflect that order.
    package init(of name: String, after last: PlacementOrder?, _ view: DomainVolumeView) {
        let present: HostStatus? = view.status(of: name)
        // A host that rejoins after its removal may be a different machine, so its previous settings are ignored.
        if case .host(_, let duty, let labels)? = last?.subject,
            duty != PlacementOrder.removedDuty || present == nil && last?.hostKeyID == nil
        {
            (self.duty, self.labels) = (duty, labels)
        } else if let status = present ?? view.list.formerStatuses.first(where: { $0.host == name }) {
            (duty, labels) = (status.duty.rawValue, status.labels)
        }
    }
}
