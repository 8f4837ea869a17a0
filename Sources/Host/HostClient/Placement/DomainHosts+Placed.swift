// Queries about the workloads that the domain is to run, on whichever host.

import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import Workloads

extension DomainHosts {
    package func placed() throws(CommandError) -> PlacedList {
        guard case .placed(let list) = try ask(.placed) else { return PlacedList() }
        return list
    }

    /// Whether this host's operator's key is for that name.
    package func mayOperate(_ name: WorkloadName) -> Bool {
        key?.certificate.contents.names.contains { $0.matches(name) } ?? (scope == .host)
    }

}
