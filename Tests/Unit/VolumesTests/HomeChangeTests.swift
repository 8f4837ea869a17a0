import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import HostClient
@testable import Volumes

@Suite("Orders that give data another home")
struct HomeChangeTests {
    private func spec(home: String, epoch: UInt64 = 0, takesOver: Bool = true) throws -> WorkloadSpec {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "shop", name: "db"), configuration: [], source: "",
            directory: "/")
        spec.volumes = ["shop/data", "shop/log"]
        spec.placement.home = home
        spec.placement.data.epoch = epoch
        spec.placement.data.takesOver = takesOver
        return spec
    }

    private func sent(_ spec: WorkloadSpec, after last: WorkloadSpec?) throws -> WorkloadSpec {
        let subject = PlacementOrder.DeploymentAction.run(spec, isStopped: false, turn: 0)
            .inheritingTakeoverLease(
                from: last, at: 1)
        let sent = try #require(
            PlacementOrder(domain: nil, issuedAt: KeyFiles.nowInWholeSeconds(), subject: subject).spec)
        #expect(try WorkloadSpec(canonical: sent.encoded()) == sent)
        return sent
    }

    @Test("a lease keeps its origin through all later orders, and another home gets another epoch")
    func origin() throws {
        #expect(
            try sent(try spec(home: "a", takesOver: false), after: nil).placement.data == VolumeDataSettings()
        )
        let first = try sent(try spec(home: "a"), after: nil)
        #expect(first.placement.data.lease?.host == "a")
        let off = try sent(try spec(home: "b", takesOver: false), after: first)
        #expect(off.placement.data.lease == nil && off.placement.data.epoch == 1)
        #expect(
            try sent(try spec(home: "b", epoch: 1), after: off).placement.data.lease
                == first.placement.data.lease)
        #expect(first.versionHash(restartCount: 0) == off.versionHash(restartCount: 0))
    }

    @Test("a former home retires a restored backup only once the data has a later epoch")
    func restoredAtFormerHome() throws {
        var local = VolumeController.LocalVolumeState()
        local.records = [VolumeRecord(volumes: ["shop/data"], epoch: 0)]
        local.lineages = ["shop/data": VolumeIdentityRecord(adopting: nil, over: 2, nonce: 7)]
        for (epoch, former) in [(2, []), (3, ["shop/data"])] as [(UInt64, [String])] {
            let group = VolumeGroup(members: [
                .init(spec: try spec(home: "a", epoch: epoch), isStopped: true, turn: 0)
            ])
            #expect(VolumeController.localVolumesOlderThanGroupEpoch(of: group, local) == former)
        }
    }

    @Test("a stale order gives way only to one host that answers, and has all volumes in a later epoch")
    func laterData() throws {
        func host(_ name: String, _ epochs: [UInt64], isAlive: Bool = true) -> DomainHosts.Host {
            var hostStatus = HostStatus(host: name, begun: 1)
            hostStatus.details.volumeRecords = zip(["shop/data", "shop/log"], epochs).map {
                VolumeRecord(volumes: [$0], epoch: $1)
            }
            return DomainHosts.Host(hostStatus: hostStatus, isAlive: isAlive)
        }
        let group = VolumeGroup(members: [
            .init(spec: try spec(home: "a", epoch: 1), isStopped: false, turn: 0)
        ])
        #expect(group.hostWithDataNewerThanOrder(in: [host("a", [1, 1]), host("b", [2, 2])]) == "b")
        for other in [host("b", [1, 1]), host("b", [2]), host("b", [2, 2], isAlive: false)] {
            #expect(group.hostWithDataNewerThanOrder(in: [host("a", [1, 1]), other]) == nil)
        }
        #expect(group.hostWithDataNewerThanOrder(in: [host("a", [2, 2]), host("b", [2, 2])]) == nil)

        // A restore on the home leaves the epoch of its records and of the order as it is.
        for (over, isAlive, expected) in [(2, true, "a"), (2, false, nil), (1, true, "b")]
            as [(UInt64, Bool, String?)]
        {
            var home = host("a", [1, 1]).hostStatus
            let restored = VolumeIdentityRecord(adopting: nil, over: over, nonce: 7)
            home.volumes = ["shop/data", "shop/log"]
            home.details.lineages = ["shop/data": restored, "shop/log": restored]
            let hosts = [DomainHosts.Host(hostStatus: home, isAlive: isAlive), host("b", [2, 2])]
            #expect(group.hostWithDataNewerThanOrder(in: hosts) == expected)
        }
    }

    @Test(
        "the age that a takeover notes is true, however the clocks are set",
        arguments: [-3_600_000, 0, 3_600_000])
    func age(lead: Int) throws {
        var copy = VolumeRecord(volumes: ["shop/data"], epoch: 1)
        let moment = 1_000_000_000
        copy.source = "a"
        copy.time = UInt64(moment + lead)
        copy.sourceClock = copy.time + 2_000
        copy.ownClock = UInt64(moment + 2_000)
        copy.takeover = copy.makeTakeoverRecord(at: UInt64(moment + 42_000))
        #expect(copy.takeover?.copyAge == 42_000)
        #expect(try VolumeRecord(copy.item) == copy)
    }
}
