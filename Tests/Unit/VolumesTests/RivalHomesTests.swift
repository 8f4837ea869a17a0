import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Testing
import Workloads

@Suite("Homes from both sides of a partition")
struct RivalHomesTests {
    private static let volumes: [String] = ["shop/data", "shop/files"]

    private func spec(_ name: String, _ volumes: [String], on home: String, epoch: UInt64 = 1) throws
        -> WorkloadSpec
    {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "shop", name: name), configuration: [], source: "",
            directory: "/")
        (spec.volumes, spec.placement.home, spec.placement.data.epoch) = (volumes, home, epoch)
        return spec
    }

    /// Two services that share only their snapshots.
    private func project(db: String, web: String, webEpoch: UInt64 = 1) throws -> [WorkloadSpec] {
        var specs: [WorkloadSpec] = [
            try spec("db", ["shop/data"], on: db), try spec("web", ["shop/files"], on: web, epoch: webEpoch),
        ]
        for index in specs.indices { specs[index].placement.data.group = "key" }
        return specs
    }

    /// A backup that was restored, and has been in use in that epoch.
    private func restored(id: UInt64, epoch: UInt64 = 1) -> VolumeIdentityRecord {
        var record = VolumeIdentityRecord()
        record.lineage = VolumeLineage(id: id, point: VolumeVersion(epoch: epoch, number: 1, nonce: id))
        (record.isMade, record.wasChosen) = (true, true)
        return record
    }

    private func host(
        _ name: String, epoch: UInt64 = 1, volumes: [String] = volumes, isAlive: Bool = true,
        _ change: (String, inout VolumeIdentityRecord) -> Void = { _, _ in }
    ) -> HostStatusAndLiveness {
        var status = HostStatus(host: name, begun: 1)
        (status.volumes, status.details.lineages) = (Set(volumes), [:])
        for volume in volumes {
            var record: VolumeIdentityRecord = restored(id: UInt64(Array(name.utf8)[0]), epoch: epoch)
            change(volume, &record)
            status.details.lineages?[volume] = record
            if record.chosenOver == nil {
                status.details.volumeRecords.append(VolumeRecord(volumes: [volume], epoch: epoch))
            }
        }
        return HostStatusAndLiveness(hostStatus: status, isAlive: isAlive)
    }

    private func leaveUnused(_ volume: String, _ record: inout VolumeIdentityRecord) {
        if volume == "shop/files" { record = VolumeIdentityRecord(adopting: nil, over: 0, nonce: 7) }
    }

    /// The jobs that the agent of `own` runs once every turn has come, apart from those of a home.
    private func jobs(_ specs: [WorkloadSpec], _ hosts: [HostStatusAndLiveness], on own: String = "a")
        -> [VolumeJob
        .Kind]
    {
        var list = DeployedWorkloadList()
        list.host = own
        list.works = specs.map { spec in
            var work = DeployedWorkloadList.PlacedWorkload(spec.workload)
            (work.placement, work.volumes) = (spec.placement, spec.volumes)
            return work
        }
        let status: HostStatus? = hosts.first { $0.hostStatus.host == own }?.hostStatus
        var local = VolumeController.LocalVolumeState()
        (local.operated, local.present) = (Set(specs.map(\.workload)), status?.volumes ?? [])
        (local.records, local.lineages) = (
            status?.details.volumeRecords ?? [], status?.details.lineages ?? [:]
        )
        let groups: [VolumeGroup] = VolumeGroup.groups(
            of: specs.map { .init(spec: $0, isStopped: false, turn: 0) })
        let view = VolumePlacementView(list, hosts: hosts, seen: [:], now: 1)
        var controller = VolumeController()
        let start = MonotonicTime(nanoseconds: 0)
        _ = controller.jobsToRunNow(for: groups, view, local, at: start)
        return controller.jobsToRunNow(for: groups, view, local, at: start + .seconds(60)).map(\.kind).filter
        { kind in
            switch kind {
            case .repair, .retire, .abandonRestore: true
            default: false
            }
        }
    }

    @Test("the home that the orders name gets a later epoch, and the other host then retires its volumes")
    func laterOrderWins() throws {
        let tied: [WorkloadSpec] = [try spec("db", Self.volumes, on: "b")]
        for own in ["a", "b"] {
            #expect(jobs(tied, [host("a"), host("b")], on: own) == [.repair(home: "b")])
        }
        let settled: [WorkloadSpec] = [try spec("db", Self.volumes, on: "b", epoch: 2)]
        #expect(jobs(settled, [host("a"), host("b", epoch: 2)]) == [.retire(Self.volumes)])
    }

    @Test(
        "nothing is decided for a silent rival, an unused directory, a home without its data, or first homes")
    func noRival() throws {
        let specs: [WorkloadSpec] = [try spec("db", Self.volumes, on: "b")]
        let cases: [[HostStatusAndLiveness]] = [
            [host("a", isAlive: false), host("b")], [host("a"), host("b", isAlive: false)],
            [host("a") { $1.chosenOver = 1 }, host("b")],
            [host("a"), host("b") { $1.hold = .init(.emptied) }],
            [host("a"), host("b", volumes: [])],
        ]
        for hosts in cases { #expect(jobs(specs, hosts, on: "c").isEmpty) }
        let first: [WorkloadSpec] = [try spec("db", Self.volumes, on: "b", epoch: 0)]
        #expect(jobs(first, [host("a", epoch: 0), host("b", epoch: 0)]).isEmpty)
    }

    @Test("a stale order gives way to one of two later homes")
    func staleOrder() throws {
        let specs: [WorkloadSpec] = [try spec("db", Self.volumes, on: "c", epoch: 0)]
        #expect(jobs(specs, [host("b"), host("a"), host("c", volumes: [])]) == [.repair(home: "a")])
    }

    @Test("interleaved orders end on one host, whichever host decides", arguments: ["a", "b", "c"])
    func interleaved(own: String) throws {
        let shared: [WorkloadSpec] = [
            try spec("db", Self.volumes, on: "b"), try spec("web", ["shop/data"], on: "a"),
        ]
        for specs in [shared, try project(db: "b", web: "a")] {
            #expect(jobs(specs, [host("b"), host("a")], on: own) == [.repair(home: "a")])
            #expect(jobs(specs, [host("b"), host("a", leaveUnused)], on: own) == [.repair(home: "b")])
            #expect(jobs(specs, [host("b", isAlive: false), host("a")], on: own).isEmpty)
        }
    }

    @Test("a service whose stale order has undone its part of a restore follows the others")
    func partlyUndone() throws {
        let hosts: [HostStatusAndLiveness] = [host("a", leaveUnused), host("b", epoch: 0)]
        #expect(jobs(try project(db: "a", web: "b", webEpoch: 0), hosts) == [.repair(home: "a")])
    }

    @Test(
        "a second volume that an apply has created, and parts that have left a lost home separately, stay apart"
    )
    func apart() throws {
        let split: [WorkloadSpec] = [
            try spec("db", Self.volumes, on: "a"), try spec("web", Self.volumes, on: "b"),
        ]
        #expect(jobs(split, [host("a"), host("b") { $1.wasChosen = false }]).isEmpty)
        let hosts: [HostStatusAndLiveness] = [host("a", leaveUnused), host("b", volumes: ["shop/files"])]
        #expect(jobs(try project(db: "a", web: "b"), hosts).isEmpty)
    }

    @Test(
        "the home starts beside its rival's copy, but not beside a later epoch or a copy of its own later writes"
    )
    func gate() {
        func hold(from source: String, epoch: UInt64 = 1, ordered: UInt64 = 1) -> VolumeIdentityRecord
            .StartBlocker
            .Reason?
        {
            var copy = VolumeRecord(volumes: ["shop/data"], epoch: epoch)
            copy.source = source
            copy.lineages["shop/data"] = restored(id: 2, epoch: epoch).lineage
            var holder = HostStatus(host: "c", begun: 1)
            holder.details.volumeRecords = [copy]
            var gate = VolumeDirectoryVerifier(sighting: .init(marker: nil, isEmpty: false))
            (gate.others, gate.epoch) = (
                VolumeReplica.replicas(of: "shop/data", on: [holder], excludingDirectoryOn: "a"), ordered
            )
            return gate.verifyDirectory(against: restored(id: 1), nonce: 9).hold?.reason
        }
        #expect(hold(from: "b") == nil && hold(from: "b", ordered: 2) == nil)
        #expect(hold(from: "a") == .foreign)
        #expect(hold(from: "b", epoch: 2, ordered: 3) == .foreign)
        #expect(hold(from: "b", ordered: 0) == .foreign)
    }
}
