import HostSupport
import Identity
import SidecarProtocol
import Workloads

extension VirtualAddressDirectory {
    /// Builds the directory of virtual addresses for the workloads whose deployments this host has stored. Returns nil if this
    /// host has no trust domain yet.
    package init?(_ paths: MeshPaths) {
        guard let domain = (try? StoredTrustState(paths))??.bundle.id else { return nil }
        let specs: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).sorted { $0.key < $1.key }.map(
            \.value)
        self.init(
            domain: domain, hosts: ((try? NodeQueryConnection.hosts(paths)) ?? []).map(\.name), specs: specs)
    }
}
