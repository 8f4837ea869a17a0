import Primitives
import ReplicatedState

/// A run of a `RaftWorld`: its seed decides about messages and clients, its steps are the faults.
package struct RaftScenario: Sendable {
    package enum Step: Hashable, Sendable {
        /// The process ends after `effects` more effects, with or without a power failure, and restarts.
        case crash(Int, effects: Int, power: UInt64?, down: UInt64)
        /// All processes end at once.
        case blackout(power: UInt64, down: UInt64)
        /// The replica hands over its leadership, and shuts down cleanly.
        case stop(Int, down: UInt64)
        case pause(Int, milliseconds: UInt64)
        /// Blocks one direction only.
        case block(from: Int, to: Int, milliseconds: UInt64)
        case isolate(Int, milliseconds: UInt64)
        /// A partition in two; each bit gives one replica's side.
        case split(UInt64, milliseconds: UInt64)
        /// The replica that leads by then is the one that is cut off, or paused.
        case isolateLeader(milliseconds: UInt64)
        case pauseLeader(milliseconds: UInt64)
        /// The replica and its disk are lost permanently, provided that the others are enough.
        case lose(Int)
        /// For this duration each new leader crashes within a few effects, or is cut off.
        case storm(UInt64, milliseconds: UInt64)
        /// A spare replica joins, and an old one may leave.
        case members(UInt64)
    }

    package struct Timed: Hashable, Sendable {
        package var at: UInt64
        package var step: Step

        package static func at(_ time: UInt64, _ step: Step) -> Timed { Timed(at: time, step: step) }
    }

    package var seed: UInt64
    /// Replicas at the start, and those that may join.
    package var members: Int
    package var spares: Int
    /// The last member holds no state.
    package var hasWitness: Bool
    /// Leaders send each entry to a majority first.
    package var isSparing = false
    package var lost: UInt64
    package var doubled: UInt64
    package var late: UInt64
    package var milliseconds: UInt64
    package var steps: [Timed]

    package init(
        seed: UInt64 = 1, members: Int = 3, spares: Int = 0, hasWitness: Bool = false, lost: UInt64 = 0,
        doubled: UInt64 = 0, late: UInt64 = 0, milliseconds: UInt64, steps: [Timed]
    ) {
        self.seed = seed
        self.members = members
        self.spares = spares
        self.hasWitness = hasWitness
        self.lost = lost
        self.doubled = doubled
        self.late = late
        self.milliseconds = milliseconds
        self.steps = steps
    }

    package struct Outcome: Sendable {
        package var violation: String?
        package var hash: String
        package var counts: RaftWorld.Counts
    }

    package func run(_ mutant: InjectedRaftDefect = .none) -> Outcome { RaftWorld(self, mutant).run() }

    /// The scenario, reduced to the steps that its failure needs.
    package func shrunk(_ mutant: InjectedRaftDefect = .none, runs: Int = 300) -> RaftScenario {
        var small = self
        small.steps = Shrinker.minimal(steps, runsMaximum: runs) { steps in
            var scenario = self
            scenario.steps = steps
            return scenario.run(mutant).violation != nil
        }
        return small
    }
}

// MARK: - From a seed

extension RaftScenario {
    package init(seed: UInt64, milliseconds: UInt64 = 6_000) {
        var random = SeededRandom(seed: seed)
        // Each seed leaves out some kinds of faults, so that others get further.
        let kinds = random.next()
        let below = { (bound: UInt64) -> UInt64 in random.next() % bound }
        let hasWitness = below(5) == 0
        let members = hasWitness ? 3 : [3, 3, 3, 4, 5, 1][Int(below(6))]
        let spares = !hasWitness && below(3) == 0 ? 2 : 0
        let count = UInt64(members + spares)
        var steps: [Timed] = []
        var time: UInt64 = 700
        if below(3) == 0 {
            steps.append(.at(below(milliseconds), .storm(below(.max), milliseconds: 1_000 + below(3_000))))
        }
        if hasWitness {
            // A replica is isolated until the other goes on alone; as it returns, the other is isolated.
            let first = Int(below(2))
            let duration = 500 + below(900)
            let start = 500 + below(2_000)
            steps.append(.at(start, .isolate(first, milliseconds: duration)))
            steps.append(
                .at(start + duration - below(20), .isolate(1 - first, milliseconds: 600 + below(900))))
        }
        while time < milliseconds {
            let one = Int(below(count))
            let kind = below(10)
            let down = below(4) == 0 ? 1_000 + below(1_500) : below(300)
            if kinds >> kind & 1 == 0 || kind == 9 {
                let power = below(2) == 0 ? nil : below(.max)
                let step: Step =
                    switch kind {
                    case 0, 1: .crash(one, effects: Int(below(30)), power: power, down: down)
                    case 2: .blackout(power: below(.max), down: down)
                    case 3: .stop(one, down: down)
                    case 4: .pause(one, milliseconds: below(2_000))
                    case 5: .block(from: one, to: Int(below(count)), milliseconds: below(3_000))
                    case 6:
                        below(2) == 0
                            ? .isolate(one, milliseconds: below(2_500))
                            : .split(below(.max), milliseconds: below(2_500))
                    case 7: .isolateLeader(milliseconds: 300 + below(2_000))
                    case 8: .pauseLeader(milliseconds: 300 + below(2_000))
                    default:
                        spares > 0
                            ? .members(below(.max))
                            : below(3) == 0 ? .lose(one) : .isolateLeader(milliseconds: below(1_500))
                    }
                steps.append(.at(time, step))
                // A change of members is the critical time for a partition.
                if case .members = step, below(2) == 0 {
                    steps.append(.at(time + below(60), .split(below(.max), milliseconds: 200 + below(1_500))))
                }
            }
            time += below(3) == 0 ? below(60) : below(900)
        }
        self.init(
            seed: seed, members: members, spares: spares, hasWitness: hasWitness,
            lost: kinds >> 20 & 1 == 0 ? below(80) : 0, doubled: kinds >> 21 & 1 == 0 ? below(80) : 0,
            late: kinds >> 22 & 1 == 0 ? below(100) : 0, milliseconds: milliseconds, steps: steps)
    }
}

// MARK: - As text

extension RaftScenario: CustomStringConvertible {
    /// The scenario as Swift code that can be pasted.
    package var description: String {
        let lines = steps.map { timed in
            let step = "\(timed.step)".replacing("RaftScenario.Step.", with: "").replacing(
                "Optional", with: "")
            return "        .at(\(timed.at), .\(step)),\n"
        }
        return """
            RaftScenario(
                seed: \(seed), members: \(members), spares: \(spares), hasWitness: \(hasWitness), lost: \(lost),
                doubled: \(doubled), late: \(late), milliseconds: \(milliseconds),
                steps: [
            \(lines.joined())    ])
            """
    }
}
