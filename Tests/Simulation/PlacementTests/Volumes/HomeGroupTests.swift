import AgentLogic
import Identity
import Orders
import Placement
import SeededInput
import Testing
import Workloads

@Suite("One home for services that share volumes")
struct HomeGroupTests {
    private static let names = ["a", "b", "c"]

    private func spec(_ name: String, _ volumes: [String], not barred: [String] = [], on home: String = "")
        throws -> WorkloadSpec
    {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "p", name: name), configuration: [], source: "",
            directory: "/")
        spec.volumes = volumes.map { "p/" + $0 }
        spec.placement.conditions = barred.map { .init(label: "host", value: $0, isWanted: false) }
        spec.placement.home = home
        return spec
    }

    private func works(_ specs: [WorkloadSpec]) -> [DeployedWorkloadList.PlacedWorkload] {
        specs.map {
            var work = DeployedWorkloadList.PlacedWorkload($0.workload)
            (work.placement, work.volumes) = ($0.placement, $0.volumes)
            return work
        }
    }

    /// - Parameter stored: the specs whose volumes exist on their homes.
    private func view(_ ordered: [WorkloadSpec], stored: [WorkloadSpec] = [], own: String = "a")
        -> VolumePlacementView
    {
        var list = DeployedWorkloadList()
        (list.host, list.works) = (own, works(ordered))
        let hosts = Self.names.map { name in
            var status = HostStatus(host: name, begun: 1)
            status.volumes = Set(stored.filter { $0.placement.home == name }.flatMap(\.volumes))
            return HostStatusAndLiveness(hostStatus: status, isAlive: true)
        }
        return VolumePlacementView(list, hosts: hosts, seen: [:], now: 1)
    }

    private func apply(_ specs: [WorkloadSpec], over ordered: [WorkloadSpec], isStored: Bool = true) throws
        -> [WorkloadSpec]
    {
        let choice = HomeHostSelector(view(ordered, stored: isStored ? ordered : []))
        var homes = VolumeHomeAssignments(standing: works(ordered), applied: specs)
        var result = ordered.filter { old in !specs.contains { $0.workload == old.workload } }
        for var spec in specs {
            try choice.assignHome(&spec, former: ordered.first { $0.workload == spec.workload }, &homes)
            result.append(spec)
        }
        return result
    }

    @Test(
        "no sequence of applies splits a volume, and a first apply is refused only if no host suits a group")
    func sequences() throws {
        var accepted = 0
        for seed in 1...600 {
            var numbers = SeededNumbers(state: UInt64(seed))
            var ordered: [WorkloadSpec] = []
            for _ in 0..<3 {
                let names = (0..<5).filter { _ in numbers.below(2) == 0 }.shuffled(using: &numbers)
                let specs = try names.map { number in
                    try spec(
                        "s\(number)",
                        Set((0...numbers.below(2)).map { _ in "v\(numbers.below(5))" }).sorted(),
                        not: Self.names.filter { _ in numbers.below(5) == 0 })
                }
                guard let next = try? apply(specs, over: ordered, isStored: numbers.below(2) == 0) else {
                    let groups = VolumeGroup.groups(
                        of: specs.map { .init(spec: $0, isStopped: false, turn: 0) })
                    let isPossible = groups.allSatisfy { group in
                        Self.names.contains {
                            group.placementConditionsAreMet(by: HostStatus(host: $0, begun: 1))
                        }
                    }
                    #expect(!ordered.isEmpty || !isPossible, "seed \(seed)")
                    continue
                }
                #expect(SplitHomeVolume.conflicts(in: works(next)).isEmpty, "seed \(seed)")
                #expect(
                    next.allSatisfy {
                        SharedHomeHostGroup([$0]).meetsAllPlacementConstraints(
                            HostStatus(host: $0.placement.home, begun: 1))
                    },
                    "seed \(seed)")
                (ordered, accepted) = (next, accepted + 1)
            }
        }
        #expect(accepted > 900)
    }

    @Test("an existing split keeps its homes, takes no further service, and creates no further volume")
    func split() throws {
        let halves = [try spec("one", ["data"], on: "a"), try spec("two", ["data"], on: "b")]
        let again = try apply([spec("one", ["data"]), spec("two", ["data"])], over: halves)
        #expect(again.map(\.placement.home) == ["a", "b"])
        #expect(throws: HomeHostSelector.SelectionError.self) {
            try apply([spec("three", ["data"])], over: halves)
        }
        #expect(
            !view(halves, own: "a").mayCreateVolume("p/data", atEpoch: 0)
                && view(halves, own: "a").mayCreateVolume("p/data", atEpoch: 1))
        #expect(view([halves[0]], own: "a").mayCreateVolume("p/data", atEpoch: 0))
    }

    @Test("an earlier version returns to its own data, or is refused")
    func returning() throws {
        let earlier = try spec("db", ["data"], on: "c")
        for later in [
            try spec("db", []), try spec("db", ["other"], on: "a"), try spec("db", ["data"], on: "b"),
        ] {
            let choice = HomeHostSelector(view([later], stored: [try spec("db", ["data"], on: "b"), later]))
            #expect(try choice.assignHomesForRollback([(earlier, later)]).map(\.placement.home) == ["b"])
            #expect(throws: HomeHostSelector.SelectionError.self) {
                try choice.assignHomesForRollback([(spec("db", ["data"], not: ["b"], on: "c"), later)])
            }
        }
    }

    @Test("a majority of the invited hosts decides, once no operator has an earlier release")
    func majority() throws {
        func hosts(alive: String, generation: UInt64 = 1) throws -> [HostStatusAndLiveness] {
            try ["s", "t", "x", "y", "z"].map { name in
                var status = HostStatus(host: name, begun: 1)
                status.details.generation = name == "t" ? generation : 1
                status.details.operates = name < "x" ? ["*/*"] : []
                let pattern = try IdentityPattern(
                    parsing: name < "x" ? "*/*" : "ci/*", namespace: "default", trustDomain: nil)
                return HostStatusAndLiveness(
                    hostStatus: status, isAlive: alive.contains(name), names: [pattern])
            }
        }
        let names = [try WorkloadName(namespace: "p", name: "db")]
        #expect(try hosts(alive: "st").quorumHostsForFirstPlacement(of: names).isMajorityAlive)
        #expect(
            try !hosts(alive: "st", generation: 0).quorumHostsForFirstPlacement(of: names).isMajorityAlive)
        for (one, other) in [("st", "xyz"), ("sx", "tyz"), ("s", "txyz"), ("sxy", "tz")] {
            #expect(
                try [one, other].count {
                    try hosts(alive: $0).quorumHostsForFirstPlacement(of: names).isMajorityAlive
                } == 1)
        }
    }

    @Test("a volume that loses a protection is named, also through the service that shared it")
    func protection() throws {
        var db = try spec("db", ["data"])
        db.placement.data.copies = 2
        let web = try spec("web", ["data", "uploads"])
        func lost(_ changed: WorkloadSpec...) -> [String] {
            VolumeProtectionLoss.losses(from: [db, web], to: changed).map { "\($0.volume) \($0.isMounted)" }
        }
        #expect(lost(db, web) == [])
        #expect(try lost(spec("web", ["data"])) == ["p/uploads false"])
        #expect(try lost(spec("web", ["uploads"])) == ["p/uploads true"])
        #expect(try lost(spec("db", ["data"])) == ["p/data true", "p/uploads true"])
    }
}
