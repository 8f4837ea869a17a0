// A history of a DomainWorld, drawn from a seed: its hosts, its services, and a list of faults and commands.

import Identity
import Primitives
import Workloads

package struct DomainStep: Sendable, CustomStringConvertible {
    package enum Kind: Sendable, CaseIterable {
        case idle, takeImages, kill, killBetweenSteps, cut, loseAnswers, fillDisk
        case unmount, emptyDisk, emptyDirectory, setDataBack, setHostBack, replaceMachine
        case bootAhead
        case move, drain, drainOff, uncordon, stop, restart, remove, apply, accept, restore
        case removeHost

        /// A quarter of the seeds have these. The other seeds don't draw them, and so keep the histories that have shown faults.
        fileprivate static let returns: [Kind] = [.bootAhead, .removeHost, .removeHost]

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
    package enum Target: Sendable {
        case home, holder
        case host(Int)
    }

    package let kind: Kind
    /// The host that a fault strikes, or where a command is typed.
    let host: Target
    /// The host that a command names, or that shares the side of a cut.
    let other: Target
    /// The duration of a fault.
    let seconds: Int
    /// Chooses among the forms of the step.
    let variant: Int
    /// The seconds until the next step.
    let pause: Int

    package init(
        _ kind: Kind, _ host: Target, other: Target = .holder, seconds: Int = 1, variant: Int = 1, pause: Int
    ) {
        self.kind = kind
        self.host = host
        self.other = other
        self.seconds = seconds
        self.variant = variant
        self.pause = pause
    }

    package var description: String {
        "\(kind)(\(host), \(other), for \(seconds) s, form \(variant)), \(pause) s"
    }
}

package struct DomainScenario: Sendable, CustomStringConvertible {
    let seed: UInt64
    let hosts: Int
    let specs: [WorkloadSpec]
    /// Whether the last host runs 0.2.0.
    let hasEarlierHost: Bool
    package private(set) var steps: [DomainStep] = []

    package init(seed: UInt64) {
        var random = SeededRandom(seed: ~seed)
        func pick<Value>(_ values: [Value]) -> Value { values[Int(random.next() % UInt64(values.count))] }
        let count: Int = pick([3, 3, 3, 4, 5])
        (self.seed, hosts, hasEarlierHost) = (seed, count, pick(Array(0..<6)) == 0)
        var data = DataSettings()
        (data.copies, data.takesOver) = pick([
            (1, false), (2, false), (2, false), (3, false), (2, true), (3, true),
        ])
        let services: [[String]] = pick([
            [["data"]], [["data"]], [["data", "logs"]], [["data", "logs"], ["data"]],
        ])
        var specs: [WorkloadSpec] = DomainScenario.specs(of: services, data)
        // The second service may not run on the host that the first one would choose. This draws no number, so other seeds keep
        // their histories.
        if specs.count > 1, count > 3, [3, 5, 7].contains(seed % 10) {
            specs[1].placement.conditions = [
                PlacementSettings.Condition(label: "host", value: "h0", isWanted: false)
            ]
        }
        self.specs = specs
        // Each seed leaves half of the kinds out, so that the others meet more often.
        let kinds: [DomainStep.Kind] =
            DomainStep.Kind.allCases.filter { !DomainStep.Kind.returns.contains($0) }
            .filter { $0 == .idle || pick([true, false]) }.flatMap { Array(repeating: $0, count: $0.weight) }
            + (seed % 4 == 0 ? DomainStep.Kind.returns + [.kill, .cut] : [])
        let targets: [DomainStep.Target] =
            [.home, .home, .home, .holder, .holder] + (0..<count).map { .host($0) }
        steps = (0..<12).map { _ in
            DomainStep(
                pick(kinds), pick(targets), other: pick(targets),
                seconds: pick([1, 3, 12, 25, 60]),
                variant: pick(Array(0..<12)), pause: pick([0, 1, 1, 2, 3, 5, 8, 14]))
        }
    }

    /// Three hosts, and a service with one volume.
    ///
    /// - Parameter seed: decides only how long transfers take, and which command ends a hold.
    package init(copies: UInt64, steps: [DomainStep], seed: UInt64) {
        var data = DataSettings()
        data.copies = copies
        (self.seed, hosts, hasEarlierHost) = (seed, 3, false)
        specs = DomainScenario.specs(of: [["data"]], data)
        self.steps = steps
    }

    private static func specs(of services: [[String]], _ data: DataSettings) -> [WorkloadSpec] {
        zip(["db", "web"], services).map { name, volumes in
            var spec = WorkloadSpec(
                workload: try! WorkloadName(namespace: "shop", name: name), configuration: [], source: "",
                directory: "/")
            spec.volumes = volumes.map { "shop/" + $0 }
            (spec.placement.data, spec.placement.isExclusive) = (data, true)
            return spec
        }
    }

    package func run(_ defect: DomainDefect? = nil, isTraced: Bool = false) -> DomainOutcome {
        let world = DomainWorld(self, defect, isTraced: isTraced)
        defer { world.end() }
        world.begin()
        for step in steps where world.outcome.violation == nil {
            world.take(step)
            world.run(seconds: step.pause)
        }
        if world.outcome.violation == nil { world.heal() }
        if world.outcome.violation == nil { world.tryForecast() }
        return world.outcome
    }

    /// The scenario with only the steps that its violation needs.
    package func shrunk(_ defect: DomainDefect? = nil) -> DomainScenario {
        guard let invariant = run(defect).violation?.invariant else { return self }
        var small: DomainScenario = self
        small.steps = Shrinker.minimal(steps) { steps in
            var trial: DomainScenario = self
            trial.steps = steps
            return trial.run(defect).violation?.invariant == invariant
        }
        return small
    }

    package var description: String {
        let data: DataSettings = specs[0].placement.data
        return
            "\(hosts) hosts\(hasEarlierHost ? ", the last of 0.2.0" : ""), volumes \(specs.map(\.volumes)), "
            + "\(data.copies) copies\(data.takesOver ? ", takeover" : ""): "
            + steps.map { "\($0.kind)" }.joined(separator: ", ")
    }
}
