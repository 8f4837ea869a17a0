import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("The forecast of a host's loss") struct LossForecastTests {
    private func name(_ number: Int) -> WorkloadName {
        try! WorkloadName(namespace: "shop", name: "w\(number)")
    }

    @Test(
        "the placers put a lost host's instances where the forecast has them, or nowhere",
        arguments: UInt64(1)...5)
    func placers(seed: UInt64) {
        var capacity = PlacementSettings.ResourceRequest()
        (capacity.memory, capacity.processors) = (4 << 30, 64_000)
        var world = PlacementWorld(hosts: 3, seed: seed, capacity: capacity)
        world.run(for: .seconds(5))
        // Odd seeds leave no room for the lost instances.
        var work = DeployedWorkloadList.PlacedWorkload(name(0))
        (work.version, work.placement.count) = (1, .number(3))
        work.placement.reserve.memory = (seed % 2 == 0 ? 1 : 3) << 30
        world.apply(SchedulingSpec(work), on: 1)
        world.run(for: .seconds(20))

        var list = DeployedWorkloadList()
        (list.host, list.works) = (world.hosts[0].placer.hostStatus.host, [work])
        let hosts = world.hosts.map { HostStatusAndLiveness(hostStatus: $0.placer.hostStatus, isAlive: true) }
        let view = VolumePlacementView(list, hosts: hosts, seen: [:], now: 0)
        let forecast = HostLossForecast(losing: hosts[0].hostStatus, [], view).lines.map(\.outcome)
        world.crash(0)
        world.run(for: .seconds(20))
        let gained = world.hosts[1...].filter { $0.programs.count == 2 }.map(\.placer.hostStatus.host)
        if seed % 2 == 0 {
            #expect(gained.count == 1 && forecast == [.restarts(on: gained)])
        } else if case .lacksHost(let left, _)? = forecast.first {
            #expect(gained.isEmpty && left == 2)
        } else {
            Issue.record("\(forecast)")
        }
    }

    @Test("a backup counts only at the file's present place, and under its key")
    func backups() {
        var made = BackupSettings()
        (made.repository, made.password) = ("/mnt/backups", "one")
        var record = VolumeRecord(volumes: ["shop/data"], epoch: 1)
        record.backups = record.backups.emptiedIfDestinationOrKeyChanged(made)
        record.backups.time = 970
        func outcomes(_ change: (inout BackupSettings) -> Void) -> [HostLossForecast.ServiceOutcome] {
            var spec = WorkloadSpec(workload: name(0), configuration: [], source: "", directory: "/")
            (spec.volumes, spec.placement.home, spec.placement.data.backup) = (record.volumes, "a", made)
            change(&spec.placement.data.backup!)
            var statuses = ["a", "b"].map { HostStatus(host: $0, begun: 1) }
            statuses[0].volumes.formUnion(spec.volumes)
            statuses[0].details.volumeRecords = [record]
            let hosts = statuses.map { HostStatusAndLiveness(hostStatus: $0, isAlive: true) }
            let group = VolumeGroup(members: [.init(spec: spec, isStopped: false, turn: 0)])
            let view = VolumePlacementView(DeployedWorkloadList(), hosts: hosts, seen: [:], now: 1_000)
            return HostLossForecast(losing: statuses[0], [group], view).lines.map(\.outcome)
        }
        #expect(outcomes { $0.keep = 3 } == [.waitsForBackup(age: 30, place: "/mnt/backups")])
        #expect(outcomes { $0.repository = "/mnt/other" } == [.losesData])
        #expect(outcomes { $0.password = "two" } == [.losesData])
        // A host that may not run the service sees neither the password nor the location.
        record.backups.location = "the reason is sealed"
        #expect(outcomes { $0.password = "" } == [.waitsForBackup(age: 30, place: "/mnt/backups")])
    }

    @Test("the forecast handles 20 hosts with 500 workloads, half of them with a copy")
    func large() {
        var statuses = (0..<20).map { HostStatus(host: "h\($0)", begun: 1) }
        var (list, members) = (DeployedWorkloadList(), [VolumeGroup.Member]())
        list.host = "h0"
        for number in 0..<500 {
            let (home, holder) = (number % 20, (number + 1) % 20)
            var spec = WorkloadSpec(workload: name(number), configuration: [], source: "", directory: "/")
            statuses[home].assignments[Slot(spec.workload)] = .init(epoch: 1, version: 1, standing: .ready)
            if number >= 250 {
                (spec.volumes, spec.placement.home, spec.placement.data.copies) = (
                    ["shop/v\(number)"], "h\(home)", 2
                )
                var record = VolumeRecord(volumes: spec.volumes, epoch: 1)
                statuses[home].volumes.formUnion(spec.volumes)
                statuses[home].details.volumeRecords.append(record)
                (record.source, record.time) = ("h\(home)", 970_000)
                statuses[holder].details.volumeRecords.append(record)
                members.append(.init(spec: spec, isStopped: false, turn: 0))
            }
            var work = DeployedWorkloadList.PlacedWorkload(spec.workload)
            (work.version, work.volumes, work.placement) = (1, spec.volumes, spec.placement)
            list.works.append(work)
        }
        let begin = ContinuousClock.now
        let view = VolumePlacementView(
            list, hosts: statuses.map { HostStatusAndLiveness(hostStatus: $0, isAlive: true) }, seen: [:],
            now: 1_000)
        let groups = VolumeGroup.groups(of: members)
        let forecasts = statuses.map { HostLossForecast(losing: $0, groups, view) }
        print("FORECAST: 20 hosts and 500 workloads in \(ContinuousClock.now - begin)")
        for (index, forecast) in forecasts.enumerated() {
            #expect(forecast.lines.count == 25 && forecast.lines.allSatisfy { $0.unmet == nil })
            for line in forecast.lines where line.group != nil {
                #expect(line.outcome == .waitsForCommand(on: "h\((index + 1) % 20)", age: 30))
            }
        }
    }
}
