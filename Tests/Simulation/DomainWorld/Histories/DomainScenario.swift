// A history of a DomainWorld, drawn from a seed: its hosts, its project, and a list of faults and commands.

import Applications
import Identity
import Primitives
import Simulator
import Workloads

struct DomainStep: CustomStringConvertible {
    enum Kind: CaseIterable {
        case idle, takeImages, kill, killBetweenSteps, cut, loseAnswers, fillDisk
        case unmount, emptyDisk, emptyDirectory, setDataBack, setHostBack, replaceMachine
        case bootAhead, crash, killRunner, killServer
        case move, drain, drainOff, uncordon, stop, restart, remove, apply, accept, restore
        case removeHost, backUp, restoreBackup, restoreProject, edit, label, cordon
        case rivals, rivalsAlone

        /// A quarter of the seeds have these.
        fileprivate static let returns: [Kind] = [.bootAhead, .removeHost, .removeHost]
        /// Only projects with `backup` have these.
        fileprivate static let backups: [Kind] = [.backUp, .restoreBackup, .restoreBackup]

        /// Some seeds get these in addition to their random steps.
        fileprivate static let additions: [Kind] = [
            .crash, .killRunner, .killServer, .restoreProject, .edit, .label, .cordon, .rivals, .rivalsAlone,
        ]

        var isCommand: Bool { Kind.allCases.drop { $0 != .move }.contains(self) }

        fileprivate var weight: Int {
            switch self {
            case .idle, .cut, .move: 4
            case .kill, .killBetweenSteps, .drainOff, .restart, .apply: 2
            default: 1
            }
        }
    }

    /// A host, by its part at the moment of the step.
    enum Target {
        case home, holder
        case host(Int)
    }

    let kind: Kind
    /// The host that a fault strikes, or where a command is typed.
    let host: Target
    /// The host that a command names, or that shares the side of a cut.
    var other: Target
    /// The duration of a fault.
    let seconds: Int
    /// Chooses among the forms of the step.
    let variant: Int
    /// The seconds until the next step.
    var pause: Int
    /// If set, the command is killed at its request to the runner with this number, and is typed again if that is odd.
    var interruption: Int?

    var description: String {
        "\(kind)(\(host), \(other), for \(seconds) s, form \(variant)\(interruption.map { ", killed at \($0)" } ?? "")), \(pause) s"
    }
}

struct DomainScenario: CustomStringConvertible {
    /// The seeds from this one on have `sync`.
    static let firstSyncSeed: UInt64 = 1_000_000
    static let repository: String = "/backups/shop"
    static let bindPath: String = "/shop/data"
    static let bindVolume: String = "shop/bind-data"

    let seed: UInt64
    let hosts: Int
    /// Whether the last host runs 0.2.0.
    let hasEarlierHost: Bool
    /// Whether the volume `data` is a bind in the project's directory, of which each host has a checkout.
    let hasBind: Bool
    /// The hosts that weren't invited to run the project.
    let uninvited: [Int]
    /// The services, as their file has them.
    let workloads: [WorkloadToApply]
    /// The services of the first apply. A script may start with an earlier version of the file.
    let firstWorkloads: [WorkloadToApply]
    let names: [WorkloadName]
    let volumes: [String]
    private(set) var steps: [DomainStep] = []
    private(set) var script: DomainScript?

    /// - Parameters:
    ///   - services: the volumes of each service.
    ///   - first: the same for the file that is applied before the script starts.
    init(
        _ script: DomainScript, seed: UInt64, _ data: VolumeDataSettings, services: [[String]],
        startingWith first: [[String]], uninvited: [Int]
    ) {
        (self.script, self.seed, self.uninvited) = (script, seed, uninvited)
        (hosts, hasEarlierHost, hasBind) = (max(3, uninvited.count + 2), false, false)
        workloads = DomainScenario.workloads(services, data, hasBind: false, barringSecondFrom: [])
        firstWorkloads = DomainScenario.workloads(first, data, hasBind: false, barringSecondFrom: [])
        names = workloads.map(\.spec.workload)
        volumes = Set(workloads.flatMap(\.spec.volumes)).sorted()
    }

    init(seed: UInt64) {
        var random = SeededRandom(seed: ~seed)
        func pick<Value>(_ values: [Value]) -> Value { values[Int(random.next() % UInt64(values.count))] }
        let count: Int = pick([3, 3, 3, 4, 5])
        let hasSync: Bool = seed >= DomainScenario.firstSyncSeed
        (self.seed, hosts, hasEarlierHost) = (seed, count, pick(Array(0..<6)) == 0 && !hasSync)
        let hasBind: Bool = seed % 8 == 3 && !hasEarlierHost && !hasSync
        self.hasBind = hasBind
        var data = VolumeDataSettings()
        (data.copies, data.takesOver) = pick([
            (1, false), (2, false), (2, false), (3, false), (2, true), (3, true),
        ])
        if hasSync {
            (data.sync, data.takesOver) = (pick([.on, .on, .strict]), pick([true, true, true, false]))
        }
        // These two hosts come first by name, so they would be the voters if they weren't witnesses.
        uninvited = count == 4 && data.takesOver && !hasEarlierHost && seed % 2 == 0 ? [1, 2] : []
        if !uninvited.isEmpty { data.copies = 2 }
        var services: [[String]] = pick([
            [["data"]], [["data"]], [["data", "logs"]], [["data", "logs"], ["data"]],
        ])
        // These choices draw no number, so that the other seeds keep the steps that have shown faults.
        if seed % 3 == 2, data.isProtected { services = [["data"], ["files"]] }
        if seed % 7 < 2 { data.backup = DomainScenario.backup }
        // The second service may not run on the host that the first one would choose.
        let isBarred: Bool = count > 3 && [3, 5, 7].contains(seed % 10)
        workloads = DomainScenario.workloads(
            services, data, hasBind: hasBind, barringSecondFrom: isBarred ? ["h0"] : [])
        firstWorkloads = workloads
        names = workloads.map(\.spec.workload)
        volumes = Set(workloads.flatMap(\.spec.volumes)).sorted()
        drawSteps(&random)
    }

    private mutating func drawSteps(_ random: inout SeededRandom) {
        func pick<Value>(_ values: [Value]) -> Value { values[Int(random.next() % UInt64(values.count))] }
        let data: VolumeDataSettings = workloads[0].spec.placement.data
        // Each seed leaves half of the kinds out, so that the others meet more often.
        let kinds: [DomainStep.Kind] =
            DomainStep.Kind.allCases.filter {
                !(DomainStep.Kind.returns + DomainStep.Kind.backups + DomainStep.Kind.additions).contains($0)
            }
            .filter { $0 == .idle || pick([true, false]) }.flatMap { Array(repeating: $0, count: $0.weight) }
            + (seed % 4 == 0 ? DomainStep.Kind.returns + [.kill, .cut] : [])
            + (data.backup == nil ? [] : DomainStep.Kind.backups)
        let targets: [DomainStep.Target] =
            [.home, .home, .home, .holder, .holder] + (0..<hosts).map { .host($0) }
        func step(_ kind: DomainStep.Kind, on hosts: [DomainStep.Target]) -> DomainStep {
            DomainStep(
                kind: kind, host: pick(hosts), other: pick(targets), seconds: pick([1, 3, 12, 25, 60]),
                variant: pick(Array(0..<12)), pause: pick([0, 1, 1, 2, 3, 5, 8, 14]))
        }
        steps = (0..<12).map { _ in step(pick(kinds), on: targets) }
        if seed % 5 == 1 { steps.insert(step(.crash, on: [.home]), at: pick(Array(0..<12))) }
        // These come last, so that the other steps of a seed stay the same.
        let added: [DomainStep.Kind] =
            (hasBind ? [.move, .edit, .edit, .edit, .edit] : [])
            + (seed % 5 == 3
                ? [.cordon, .label, .label, .restore] + (data.backup == nil ? [] : [.restoreBackup]) : [])
            + (data.backup != nil && (seed % 2 == 1 || seed % 5 == 3) ? [.restoreProject] : [])
        for kind in added {
            // Most edits are made on the origin, and before the faults, since few would be delivered otherwise.
            var extra: DomainStep = step(
                kind, on: kind == .edit ? [.host(0), .host(0), .holder, .home] : targets)
            if kind == .move { (extra.other, extra.pause) = (.host(1), 14) }
            steps.insert(
                extra, at: kind == .move ? 0 : pick(kind == .edit ? [1, 1, 2, 4, 7, 11] : Array(0..<12)))
        }
        for _ in 0..<2 where seed % 3 == 1 {
            steps.insert(step(.killRunner, on: targets), at: pick(Array(0..<12)))
        }
        for kind in [DomainStep.Kind.killServer, .cut, .killBetweenSteps, .kill] where sync.isEnabled {
            steps.insert(
                step(kind, on: kind == .killServer ? [.home] : [.home, .holder]), at: pick(Array(0..<8)))
        }
        for index in steps.indices where seed % 5 == 3 && steps[index].kind.isCommand {
            steps[index].interruption = pick([nil, 1, 2, 3, 4, 5, 7])
        }
        // Two homes need data on both sides of a partition.
        if !sync.isEnabled, data.backup != nil && seed % 4 == 2 || data.isProtected && seed % 11 == 6 {
            let isAlone: Bool = !hasBind && pick([true, false])
            steps.insert(
                step(isAlone ? .rivalsAlone : .rivals, on: [.home]), at: isAlone ? 0 : pick(Array(0..<12)))
        }
    }

    var sync: VolumeSyncMode { workloads[0].spec.placement.data.sync }

    static var backup: BackupSettings {
        var settings = BackupSettings()
        (settings.repository, settings.password, settings.keep) = (repository, "secret", 2)
        return settings
    }

    /// Returns another version of the project's file, in which each service mounts these volumes.
    func workloads(mounting services: [[String]], barringSecondFrom hosts: [String]) -> [WorkloadToApply] {
        DomainScenario.workloads(
            services, workloads[0].spec.placement.data, hasBind: hasBind, barringSecondFrom: hosts)
    }

    private static func workloads(
        _ services: [[String]], _ data: VolumeDataSettings, hasBind: Bool, barringSecondFrom hosts: [String]
    ) -> [WorkloadToApply] {
        zip(["db", "web"], services).map {
            workload(
                $0, $1, $1.isEmpty ? VolumeDataSettings() : data, hasBind: hasBind,
                barredFrom: $0 == "web" ? hosts : [])
        }
    }

    private static func workload(
        _ name: String, _ volumes: [String], _ data: VolumeDataSettings, hasBind: Bool,
        barredFrom hosts: [String]
    )
        -> WorkloadToApply
    {
        var configuration = WorkloadConfiguration(workload: try! WorkloadName(namespace: "shop", name: name))
        configuration.image.name = "app"
        configuration.image.volumes = volumes.map {
            Volume(hasBind && $0 == "data" ? .path(bindPath) : .named($0), at: "/" + $0, isReadOnly: false)
        }
        configuration.placement.data = data
        configuration.placement.conditions = hosts.map { .init(label: "host", value: $0, isWanted: false) }
        var workload = WorkloadToApply(configuration, source: "/shop/compose.yaml", directory: "/shop")
        if hasBind, volumes.contains("data") {
            var mount = Mount(.path(bindPath), at: "/data")
            (mount.volume, mount.origin) = ("bind-data", Mount.OriginalDataLocation(host: "", path: bindPath))
            workload.spec.mounts = [mount]
        }
        workload.spec.volumes = workload.volumes
        return workload
    }

    func run(_ defect: DomainDefect? = nil, isTraced: Bool = false) -> DomainOutcome {
        let world = DomainWorld(self, defect, isTraced: isTraced)
        defer { world.end() }
        world.begin()
        if let script { world.follow(script) }
        for step in steps where world.outcome.violation == nil {
            world.take(step)
            world.run(seconds: step.pause)
        }
        if world.outcome.violation == nil { world.heal() }
        if world.outcome.violation == nil, script == nil, !world.tryLeaseTrial() { world.tryForecast() }
        return world.outcome
    }

    /// The scenario with only the steps that its violation needs.
    func shrunk(_ defect: DomainDefect? = nil) -> DomainScenario {
        guard let invariant = run(defect).violation?.invariant else { return self }
        var small: DomainScenario = self
        small.steps = Shrinker.minimal(steps, runsMaximum: 40) { steps in
            var trial: DomainScenario = self
            trial.steps = steps
            return trial.run(defect).violation?.invariant == invariant
        }
        return small
    }

    var description: String {
        let data: VolumeDataSettings = workloads[0].spec.placement.data
        return
            "\(hosts) hosts\(hasEarlierHost ? ", the last of 0.2.0" : ""), volumes \(workloads.map(\.spec.volumes)), "
            + (sync.isEnabled ? "sync: \(sync.rawValue), " : "")
            + (uninvited.isEmpty ? "" : "uninvited \(uninvited), ")
            + "\(data.copies) copies\(data.takesOver ? ", takeover" : "")\(data.backup == nil ? "" : ", backup"): "
            + steps.map { "\($0.kind)" }.joined(separator: ", ")
    }
}
