import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Testing
import Workloads

@Suite("The services that share their snapshots")
struct ProjectGroupsTests {
    private let hosts: [HostStatusAndLiveness] = ["a", "b", "c"].map { name in
        var status = HostStatus(host: name, begun: 1)
        status.details.generation = HostStatus.Details.currentGeneration
        return HostStatusAndLiveness(hostStatus: status, isAlive: true)
    }

    private func spec(_ name: String, _ change: (inout PlacementSettings) -> Void = { _ in }) throws
        -> WorkloadSpec
    {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "shop", name: name), configuration: [],
            source: "/compose.yaml",
            directory: "/")
        (spec.volumes, spec.placement.home, spec.placement.data.copies) = (["shop/\(name)"], "a", 2)
        change(&spec.placement)
        return spec
    }

    private func joined(_ specs: [WorkloadSpec], among hosts: [HostStatusAndLiveness]? = nil) -> [[String]] {
        SharedSnapshotGroupPlanner(among: hosts ?? self.hosts).largestPossibleSnapshotGroups(among: specs).map
        {
            $0.members.map(\.workload.name)
        }
    }

    @Test("a service stays apart if its settings say so, or if joining would cost a copy")
    func exceptions() throws {
        let base = [
            try spec("db") { $0.conditions = [.init(label: "host", value: "b", isWanted: false)] },
            try spec("web"),
        ]
        let changes: [(inout PlacementSettings) -> Void] = [
            { $0.data.isIndependent = true }, { $0.data.copies = 1 }, { $0.data.takesOver = true },
            { $0.home = "c" },
            { $0.conditions = [.init(label: "host", value: "c", isWanted: false)] }, { $0.data.copies = 3 },
        ]
        #expect(joined(base + [try spec("x")]) == [["db", "web", "x"]])
        for change in changes { #expect(joined(base + [try spec("x", change)]) == [["db", "web"]]) }
    }

    @Test("a group whose orders name two homes counts as an unfinished change of home")
    func changingHome() throws {
        let db = try spec("db") { $0.data.group = "key" }
        let moved = try spec("web") { ($0.home, $0.data.group) = ("b", "key") }
        let apart = try spec("x") { $0.home = "c" }
        #expect(SharedSnapshotGroupPlanner.specsInGroupsWithSeveralHomes(in: [db, apart]).isEmpty)
        #expect(
            SharedSnapshotGroupPlanner.specsInGroupsWithSeveralHomes(in: [moved, db, apart]) == [db, moved])
    }

    @Test(
        "parts with separate copies continue separately if their home has lost its disk",
        arguments: [true, false], [[1, 2], [0, 0]])
    func separateCopies(isLost: Bool, holders: [Int]) throws {
        let group = VolumeGroup(
            members: try ["db", "web"].map {
                VolumeGroup.Member(spec: try spec($0) { $0.data.group = "key" }, isStopped: false, turn: 0)
            })
        var statuses = hosts.map(\.hostStatus)
        var record = VolumeIdentityRecord()
        record.hold = isLost ? VolumeIdentityRecord.StartBlocker(.missing) : nil
        statuses[0].details.lineages = ["shop/db": record, "shop/web": record]
        for (holder, volume) in zip(holders, group.volumes) {
            var copy = VolumeRecord(volumes: [volume], epoch: 0)
            copy.source = "a"
            statuses[holder].details.volumeRecords.append(copy)
        }
        let view = VolumePlacementView(
            DeployedWorkloadList(),
            hosts: statuses.map { HostStatusAndLiveness(hostStatus: $0, isAlive: true) },
            seen: [:], now: 1
        )
        #expect(view.subgroupsFailingOverSeparately(of: group).count == (isLost ? 2 : 1))
    }

    @Test("a service that is added by itself joins its project before its backup has a key")
    func laterService() throws {
        var backup = BackupSettings()
        backup.repository = "/backups"
        let added = try spec("web") { ($0.home, $0.data.backup) = ("", backup) }
        backup.keyID = "1234"
        var homes = VolumeHomeAssignments(standing: [], applied: [added])
        homes.findProjectGroups(deployedSpecs: [try spec("db") { $0.data.backup = backup }], hosts: hosts)
        #expect(homes.projectSnapshotGroup(of: added.workload)?.volumes.sorted() == ["shop/db", "shop/web"])
    }

    @Test(
        "the members of a StatefulSet, and a domain with a host of an earlier release, have no shared snapshots"
    )
    func none() throws {
        #expect(joined([try spec("db-0"), try spec("db-1")]).isEmpty)
        let earlier = HostStatusAndLiveness(hostStatus: HostStatus(host: "d", begun: 1), isAlive: false)
        #expect(joined([try spec("db"), try spec("web")], among: hosts + [earlier]).isEmpty)
    }

    @Test(
        "a cheap copy is renewed after 9 s, and a costly one after a minute",
        arguments: [(0, 9), (1, 20), (10, 58)] as [(UInt64, UInt64)])
    func interval(_ duration: UInt64, _ next: UInt64) {
        var schedule = JobSchedule<Int>()
        let first = MonotonicTime.current()
        #expect(
            { schedule.markRunningIfDue(1, retryDelay: .seconds(15), interval: .seconds(9), at: first) }())
        schedule.recordCompletion(1, hasSucceeded: true, at: first + .seconds(duration))
        #expect(schedule.nextDueTime(after: first) == first + .seconds(next))
    }

    @Test("a job that should run all the time isn't delayed by the duration of its last run")
    func continuousJob() {
        var schedule = JobSchedule<Int>()
        let first = MonotonicTime.current()
        func starts(at seconds: UInt64) -> Bool {
            schedule.markRunningIfDue(
                1, retryDelay: .seconds(2), interval: .seconds(0), at: first + .seconds(seconds))
        }
        #expect(starts(at: 0) && !starts(at: 3))
        schedule.recordCompletion(1, hasSucceeded: true, at: first + .seconds(3))
        #expect(starts(at: 3))
        schedule.recordCompletion(1, hasSucceeded: true, at: first + .seconds(3))
        #expect(!starts(at: 4) && starts(at: 5))
    }

    @Test("databases, uploads and large files look like data, and caches, logs and packages don't")
    func ownFiles() {
        let files: [(path: String, bytes: Int)] = [
            ("/var/lib/grafana/grafana.db", 9), ("/var/lib/grafana/png/a", 1), ("/app/state.sqlite3", 1),
            ("/var/www/html/uploads/2026/a.jpg", 5), ("/srv/u/film", 2 << 20), ("/srv/u/notes/small", 1),
            ("/opt/small", 5), ("/tmp/a.db", 5), ("/var/cache/a", 9 << 20), ("/usr/bin/tool", 9 << 20),
            ("/var/lib/dpkg/status", 9), ("/srv/app.log", 9 << 20), ("/etc/aliases.db", 9),
        ]
        #expect(
            DataDirectoryHeuristic.likelyDataDirectories(in: files).map { "\($0.directory) \($0.bytes)" } == [
                "/app 1", "/srv/u 2097153", "/var/lib/grafana 10", "/var/www/html/uploads 5",
            ])
    }
}
