import HostSupport
import Identity
import SidecarProtocol
import Workloads

extension AddressBook {
    /// By the orders that this host has stored. Nil before the first launch has made a domain.
    package init?(_ paths: MeshPaths) {
        guard let domain = (try? TrustFiles(paths))??.bundle.id else { return nil }
        let specs: [WorkloadSpec] = StoredOrders.specs(in: paths).sorted { $0.key < $1.key }.map(\.value)
        self.init(domain: domain, hosts: ((try? NodeQuery.hosts(paths)) ?? []).map(\.name), specs: specs)
    }
}
