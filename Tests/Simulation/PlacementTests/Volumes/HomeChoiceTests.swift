import AgentLogic
import Identity
import Orders
import Placement
import Testing
import Workloads

@Suite("The home of an applied workload")
struct HomeChoiceTests {
    /// The host has the volume with a record of epoch 0, and a lineage of this epoch.
    private func host(_ name: String, epoch: UInt64) -> HostStatus {
        var status = HostStatus(host: name, begun: 1)
        var record = VolumeIdentityRecord()
        record.lineage = VolumeLineage(id: 7, point: VolumeVersion(epoch: epoch, number: 1, nonce: 1))
        status.volumes = ["shop/data"]
        status.details.lineages = ["shop/data": record]
        status.details.volumeRecords = [VolumeRecord(volumes: ["shop/data"], epoch: 0)]
        status.details.volumeTimes = ["shop/data": 100]
        return status
    }

    @Test(
        "a service that is removed just after its start on a new home returns there",
        arguments: [true, false])
    func justMoved(isCopied: Bool) throws {
        var former = host("b", epoch: 0)
        var copy: VolumeRecord = .copy(nil, epoch: 1)
        (copy.source, copy.time) = ("c", 101_000)
        if isCopied { former.details.volumeRecords.append(copy) }
        let hosts = [former, host("c", epoch: 1)].map { HostStatusAndLiveness(hostStatus: $0, isAlive: true) }
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "shop", name: "db"), configuration: [], source: "",
            directory: "/")
        spec.volumes = ["shop/data"]
        #expect(
            try HomeHostSelector(
                VolumePlacementView(DeployedWorkloadList(), hosts: hosts, seen: [:], now: 101)
            )
            .chooseHost(
                for: SharedHomeHostGroup([spec]))
                == "c")
    }
}
