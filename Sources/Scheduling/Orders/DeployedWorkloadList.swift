// The workloads named by the current deployment orders, as one host's runner reports them to `mesh`.

import Identity
import Primitives
import Workloads

package struct DeployedWorkloadList: Hashable, Sendable {
    package struct PlacedWorkload: Hashable, Sendable {
        package var workload: WorkloadName
        /// The path of the file that the workload was applied from, on the host where it was applied.
        package var source = ""
        /// The only host that may run the workload; empty if the workload isn't bound to one host.
        package var homeHost: String { placement.home }
        package var version: UInt64 = 0
        /// The workload's placement settings. The instance count is 0 while it is stopped.
        @Boxed package var placement = PlacementSettings()
        package var needs: [StartDependency] = []
        /// The workload's named volumes, as `NAMESPACE/NAME`.
        package var volumes: [String] = []
        /// Whether any instance should run.
        package var shouldRun: Bool { placement.count != .number(0) }

        package init(_ workload: WorkloadName) { self.workload = workload }
    }

    /// The name of the runner's host.
    package var host = ""
    package var works: [PlacedWorkload] = []
    /// Whether the runner has read the state that all hosts share. If not, this list of workloads may be stale.
    package var isHeard = false
    /// The last encoded `HostStatus` of each host that has been removed from scheduling.
    package var formerHosts: [[UInt8]] = []

    package init() {}
}

extension DeployedWorkloadList {
    var item: CBOR {
        .array([
            .array(works.map(\.item)), .bool(isHeard), .byteStrings(formerHosts), .text(host),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "placed workloads")
        works = try fields.array(0).map(PlacedWorkload.init)
        isHeard = try fields.bool(1)
        formerHosts = try fields.byteStrings(2)
        host = try fields.text(3)
    }
}

extension DeployedWorkloadList.PlacedWorkload {
    fileprivate var item: CBOR {
        .array([
            .text(workload.namespace), .text(workload.name), .text(source), .unsigned(version),
            .texts(volumes), placement.item, .array(needs.map(\.item)),
        ])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "placed workload")
        workload = try fields.workloadName(0)
        source = try fields.text(2)
        version = try fields.unsigned(3)
        volumes = try fields.texts(4)
        placement = try PlacementSettings(fields.item(5))
        needs = try fields.array(6).map(StartDependency.init)
    }
}
