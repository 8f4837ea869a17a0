import Identity
import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import AgentLogic
@testable import HostClient
@testable import HostSupport

@Suite("Copies of volumes")
struct VolumeCopiesTests {
    private let database = try! WorkloadName(namespace: "shop", name: "db")
    private let now = 100_000

    private func hostStatus(_ host: String, usedAt time: UInt64?, runs: Bool = false) -> HostStatus {
        var hostStatus = HostStatus(host: host, begun: 1)
        hostStatus.volumes = ["shop/data"]
        hostStatus.details.volumeTimes["shop/data"] = time
        if runs {
            hostStatus.assignments[Slot(database)] = HostStatus.InstanceAssignment(
                epoch: 1, version: 1, standing: .ready)
        }
        return hostStatus
    }

    private func copies(
        _ hosts: [(HostStatus, Bool)], former: [HostStatus] = [], seen: [String: Int] = [:], home: String = ""
    ) -> VolumeDataRanking {
        VolumeDataRanking(
            of: ["shop/data"], users: [database],
            on: hosts.map { DomainHosts.Host(hostStatus: $0.0, isAlive: $0.1) } + [
                DomainHosts.Host(hostStatus: HostStatus(host: "empty", begun: 1), isAlive: true)
            ], former: former, seen: seen, home: home, now: now)
    }

    @Test("the copy that a program is using counts as current until its host was last seen")
    func newest() {
        let running = copies([
            (hostStatus("a", usedAt: 90_000), true), (hostStatus("b", usedAt: 10, runs: true), true),
        ])
        #expect(running.all.map(\.host) == ["b", "a"] && running.all[0].usedAt == now)
        // The running copy's host died, and another copy was in use after that run began.
        let dead = copies(
            [(hostStatus("a", usedAt: 90_000), true), (hostStatus("b", usedAt: 80_000, runs: true), false)],
            seen: ["b": 99_000])
        #expect(dead.all.map(\.host) == ["b", "a"] && dead.all[0].usedAt == 99_000)
        #expect(dead.newestOnLiveHost(excluding: "b")?.host == "a")
        let off = copies([(hostStatus("a", usedAt: 90_000), true)], former: [hostStatus("d", usedAt: 95_000)])
        #expect(off.all.first == VolumeDataRanking.DataLocation(host: "d", standing: .off, usedAt: 95_000))
    }

    @Test(
        "a backup that a former home has restored ranks above the earlier data of its epoch, and below later data"
    )
    func restored() {
        var former = hostStatus("a", usedAt: 95_000)
        former.details.volumeRecords = [VolumeRecord(volumes: ["shop/data"], epoch: 0)]
        former.details.lineages = ["shop/data": VolumeIdentityRecord(adopting: nil, over: 2, nonce: 7)]
        for (time, epoch, first) in [(90_000, 2, "a"), (96_000, 2, "b"), (90_000, 3, "b")]
            as [(UInt64, UInt64, String)]
        {
            var home = hostStatus("b", usedAt: time)
            home.details.volumeRecords = [VolumeRecord(volumes: ["shop/data"], epoch: epoch)]
            #expect(copies([(former, true), (home, false)], home: "b").all.first?.host == first)
        }
    }

    @Test("a copy of unknown age ranks oldest, and the former home's copy wins a tie")
    func unknown() {
        let known = copies([(hostStatus("a", usedAt: nil), true), (hostStatus("b", usedAt: 3), true)])
        #expect(known.all.map(\.host) == ["b", "a"])
        let equal = copies(
            [(hostStatus("a", usedAt: nil), true), (hostStatus("b", usedAt: nil), true)], home: "b")
        #expect(equal.all.map(\.host) == ["b", "a"])
        #expect(equal.acceptAgeOptionValue(for: equal.all[0]) == "any")
    }

    @Test(
        "the suggested age is rounded up to stay valid for some minutes, and an older copy isn't accepted",
        arguments: [(0, "10m"), (300, "20m"), (5_399, "100m"), (5_400, "2h"), (172_800, "3d")])
    func ages(seconds: Int, typed: String) throws {
        let copies = VolumeDataRanking(
            of: ["shop/data"], users: [],
            on: [DomainHosts.Host(hostStatus: hostStatus("a", usedAt: 1), isAlive: true)],
            former: [], seen: [:], home: "", now: 1 + seconds)
        let copy = copies.all[0]
        #expect(copies.acceptAgeOptionValue(for: copy) == typed)
        #expect(try copies.isDataLossAccepted(for: copy, by: VolumeDataRanking.parseAcceptAgeOption(typed)))
        #expect(
            try copies.isDataLossAccepted(for: copy, by: VolumeDataRanking.parseAcceptAgeOption("1s"))
                == (seconds <= 1))
        #expect(throws: CommandError.self) {
            try copies.isDataLossAccepted(for: copy, by: VolumeDataRanking.parseAcceptAgeOption("soon"))
        }
    }

    private func holder(_ host: String, from source: String, epoch: UInt64 = 0, at time: UInt64) -> HostStatus
    {
        var record = VolumeRecord(volumes: ["shop/data"], epoch: epoch)
        record.source = source
        record.time = time * 1_000
        var hostStatus = HostStatus(host: host, begun: 1)
        hostStatus.details.volumeRecords = [record]
        hostStatus.details.copiesVolumes = true
        return hostStatus
    }

    private func home(_ host: String, epoch: UInt64, usedAt time: UInt64) -> HostStatus {
        var hostStatus = hostStatus(host, usedAt: time)
        hostStatus.details.volumeRecords = [VolumeRecord(volumes: ["shop/data"], epoch: epoch)]
        return hostStatus
    }

    @Test("a higher epoch is newer whatever the clocks say, and no copy is newer than its volume")
    func epochs() {
        let known = copies([
            (home("a", epoch: 0, usedAt: 99_999), true), (home("b", epoch: 1, usedAt: 500), false),
            (holder("c", from: "b", epoch: 1, at: 900), true),
            (holder("d", from: "b", epoch: 1, at: 950), true),
        ])
        #expect(known.all.map(\.host) == ["b", "d", "c", "a"])
        #expect(known.copyForUnconfirmedFailover(lostHome: "b", hasConfiguredCopies: true)?.host == "d")
        // A copy that a failed move has left is used only if the user says so.
        #expect(known.copyForUnconfirmedFailover(lostHome: "b", hasConfiguredCopies: false) == nil)
    }

    @Test("an older copy doesn't start unasked while a newer one lies on a silent host")
    func silentHolder() {
        let known = copies([
            (home("a", epoch: 0, usedAt: 99_000), false), (holder("b", from: "a", at: 98_000), false),
            (holder("c", from: "a", at: 90_000), true),
        ])
        #expect(
            known.copyForUnconfirmedFailover(lostHome: "a", hasConfiguredCopies: true) == nil
                && known.newestOnLiveHost(excluding: "a")?.host == "c")
    }

    @Test("the forecast is blocked if the disk of the copy's host is full", arguments: [false, true])
    func fullDisk(isFull: Bool) throws {
        var spec = WorkloadSpec(workload: database, configuration: [], source: "", directory: "/")
        (spec.volumes, spec.placement.home, spec.placement.data.copies) = (["shop/data"], "a", 2)
        let home = hostStatus("a", usedAt: 99_000, runs: true)
        var other = holder("b", from: "a", at: 99_000)
        if isFull { other.details.pressure = HostResourcePressure(.disk, isAcute: true) }
        let hosts = [home, other].map { DomainHosts.Host(hostStatus: $0, isAlive: true) }
        let forecast = HostLossForecast(
            losing: home, [VolumeGroup(members: [.init(spec: spec, isStopped: false, turn: 0)])],
            VolumePlacementView(DeployedWorkloadList(), hosts: hosts, seen: [:], now: now))
        let outcome = try #require(forecast.lines.first { $0.group != nil }?.outcome)
        #expect(
            outcome
                == (isFull
                    ? .blocked(on: "b", reason: "its disk is full or nearly full")
                    : .waitsForCommand(on: "b", age: 1_000)))
    }

    @Test("services that share volumes are one group, whose copies go to hosts that its files permit")
    func groups() throws {
        func member(_ name: String, _ volumes: String...) throws -> VolumeGroup.Member {
            var spec = WorkloadSpec(
                workload: try WorkloadName(namespace: "shop", name: name), configuration: [], source: "",
                directory: "/")
            spec.volumes = volumes.map { "shop/" + $0 }
            spec.placement.home = "a"
            spec.placement.conditions = [
                PlacementSettings.HostConstraint(label: "host", value: "barred", isWanted: false)
            ]
            return VolumeGroup.Member(spec: spec, isStopped: false, turn: 0)
        }
        let groups = VolumeGroup.groups(of: [
            try member("db", "data"), try member("lone", "own"), try member("web", "files"),
            try member("both", "data", "files"),
        ])
        #expect(groups.map(\.volumes) == [["shop/own"], ["shop/data", "shop/files"]])
        var hostStatuses = ["a", "b", "barred", "drained", "released"].map { HostStatus(host: $0, begun: 1) }
        for index in 0..<4 { hostStatuses[index].details.copiesVolumes = true }
        hostStatuses[3].duty = .drained
        let hosts = (hostStatuses + [holder("z", from: "a", at: 1)]).map {
            DomainHosts.Host(hostStatus: $0, isAlive: true)
        }
        #expect(groups[1].copyCandidateHosts(in: hosts) == ["z", "b"])
    }

    @Test("copies are from 1 to 5, and travel in orders")
    func setting() throws {
        var placement = PlacementSettings()
        placement.data.copies = try VolumeDataSettings.parseCopyCount("\(Limits.volumeCopiesMaximum)")
        placement.data.epoch = 3
        #expect(try PlacementSettings(placement.item) == placement)
        for text in ["0", "6", "two"] { #expect((try? VolumeDataSettings.parseCopyCount(text)) == nil) }
    }
}
