import HostSupport
import Identity
import SidecarProtocol
import Workloads

extension VirtualAddressDirectory {
    /// Builds the address book from the deployment orders that this host has stored. Fails if no trust domain was created yet.
    package init?(_ paths: MeshPaths) {
        guard let domain = (try? StoredTrustState(paths))??.bundle.id else { return nil }
        let specs: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).sorted { $0.key < $1.key }.map(
            \.value)
        self.init(
            domain: domain, hosts: ((try? NodeQueryConnection.hosts(paths)) ?? []).map(\.name), specs: specs)
    }
}
