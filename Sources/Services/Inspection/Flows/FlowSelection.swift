// Selects the flows that a name on the command line stands for.
//
// A local workload has its own sidecar and records. A workload of another pool has neither here, so its flows are found among those of
// all local workloads.

import HostSupport
import Identity

package struct FlowSelection {
    /// The local workload or instance whose reports are read; nil for all.
    package let reporter: String?
    private let foreignPeer: PeerName?

    /// - Parameter name: a name that `WorkloadArgument` has resolved; nil for all flows.
    package init(_ name: String?) {
        foreignPeer = name.flatMap(PeerName.init(poolArgument:))
        reporter = foreignPeer == nil ? name : nil
    }

    package func includes(_ flow: FlowRecordJSON) -> Bool {
        foreignPeer == nil || flow.foreignPeer == foreignPeer
    }
}
