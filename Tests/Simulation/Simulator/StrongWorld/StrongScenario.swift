import Primitives

/// A run of a `StrongWorld`: its seed decides about messages and clients, its steps are the faults.
package struct StrongScenario: Sendable {
    package enum Step: Hashable, Sendable {
        /// The process ends after `effects` more effects, with or without a power failure, and restarts.
        case crash(Int, effects: Int, power: UInt64?, down: UInt64)
        case pause(Int, milliseconds: UInt64)
        /// A command keeps the replica busy for this duration.
        case work(Int, milliseconds: UInt64)
        case workLeader(milliseconds: UInt64)
        /// The replica's sessions carry nothing, and break if that lasts too long.
        case isolate(Int, milliseconds: UInt64)
        /// Affects the replica that leads at that time.
        case isolateLeader(milliseconds: UInt64)
        case crashLeader(effects: Int, down: UInt64)
        case stepClock(Int, milliseconds: Int64)
    }

    package struct Timed: Hashable, Sendable {
        package var at: UInt64
        package var step: Step
    }

    package var seed: UInt64
    package var replicas: Int
    /// The last replica holds no state.
    package var hasWitness: Bool
    package var milliseconds: UInt64
    package var steps: [Timed]

    package struct Outcome: Sendable {
        package var violation: String?
        package var hash: String
        package var counts: StrongWorld.Counts
    }

    package init(seed: UInt64, milliseconds: UInt64 = 5_000) {
        var random = SeededRandom(seed: seed ^ 0x57D0)
        let below = { (bound: UInt64) -> UInt64 in random.next() % bound }
        let replicas = [3, 3, 3, 4, 5, 1][Int(below(6))]
        var steps: [Timed] = []
        var time: UInt64 = 800
        while time < milliseconds {
            let one = Int(below(UInt64(replicas)))
            let down = below(3) == 0 ? 600 + below(1_500) : below(300)
            let power = below(2) == 0 ? nil : below(.max)
            let step: Step =
                switch below(11) {
                case 0, 1: .crash(one, effects: Int(below(30)), power: power, down: down)
                case 2: .pause(one, milliseconds: below(1_200))
                case 9: .work(one, milliseconds: below(1_500))
                case 10: .workLeader(milliseconds: below(1_500))
                case 3: .isolate(one, milliseconds: below(2_000))
                case 4, 5: .isolateLeader(milliseconds: 200 + below(1_500))
                case 6, 7: .crashLeader(effects: Int(below(40)), down: down)
                default: .stepClock(one, milliseconds: Int64(below(7_200_000)) - 3_600_000)
                }
            steps.append(Timed(at: time, step: step))
            time += below(3) == 0 ? below(80) : 200 + below(900)
        }
        self.seed = seed
        self.replicas = replicas
        self.milliseconds = milliseconds
        self.steps = steps
        hasWitness = replicas == 3 && seed % 4 == 0
    }

    /// - Parameter log: receives the replicas' log lines.
    package func run(log: ((String) -> Void)? = nil) -> Outcome { StrongWorld(self, log: log).run() }

    /// The scenario, reduced to the steps that its failure needs.
    package func shrunk(runs: Int = 200) -> StrongScenario {
        var small = self
        small.steps = Shrinker.minimal(steps, runsMaximum: runs) { steps in
            var scenario = self
            scenario.steps = steps
            return scenario.run().violation != nil
        }
        return small
    }
}
