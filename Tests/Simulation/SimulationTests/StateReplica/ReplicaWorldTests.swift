import Foundation
import Primitives
import ReplicatedState
import Simulator
import Testing

@Suite("Whole replicas through crashes, partitions, bad clocks and bad disks")
struct ReplicaWorldTests {
    private static let seeds: ClosedRange<UInt64> = Seeds.through(40, long: 3_000)

    @Test("no seed loses what was acknowledged, or leaves replicas that differ")
    func seeds() {
        var counts = ReplicaWorld.Counts()
        var simulated = 0.0
        var healing = 0.0
        let clock = ContinuousClock()
        let begun = clock.now
        for seed in Self.seeds {
            let scenario = ReplicaScenario(seed: seed)
            let outcome = scenario.run()
            counts += outcome.counts
            simulated += outcome.simulated.seconds
            healing = max(healing, outcome.healing.seconds)
            if let violation = outcome.violation {
                Issue.record("seed \(seed): \(violation)\n\(scenario.shrunk())")
                return
            }
        }
        let spent = begun.duration(to: clock.now) / .seconds(1)
        print(
            "simulated \(Int(simulated)) s of \(Self.seeds.count) worlds in \(Int(spent)) s, \(Int(simulated / spent))"
                + " times as fast as real time in this build; healed within \(healing) s: \(counts)")
        guard Self.seeds.count > Seeds.few else { return }
        // The seeds have exercised the intended events.
        let worlds = Self.seeds.count
        #expect(counts.acknowledged > 10 * worlds && counts.crashes > 3 * worlds)
        #expect(counts.equalities > 50 * worlds)
        #expect(counts.reconciliations > worlds / 4 && counts.snapshots > worlds)
        #expect(counts.refused > 0)
    }

    /// 647: each second a replica said that its log can't help with an epoch that its peer had forgotten, and so never said that
    /// of a missing epoch.
    /// 1793: a removal by a replica that a power failure had set back counted as removing everything that had been there.
    /// 3114: a counter at zero and a removed counter had the same hash, so a comparison of ranges left them unequal.
    /// 3527: a delta that waited for changes that all had lost was joined after its origin had been sealed without it.
    /// 4772: a replica reported how much it had from a departed replica, and then joined more of its deltas, which had waited
    /// there for others and which all other replicas had lost.
    @Test("seeds that once found bugs still pass", arguments: [647, 1793, 3114, 3527, 4772] as [UInt64])
    func mended(_ seed: UInt64) { #expect(ReplicaScenario(seed: seed).run().violation == nil) }

    @Test("the same seed gives the same run, and different seeds give different runs")
    func determinism() {
        let hashes = (UInt64(1)...6).map { ReplicaScenario(seed: $0, length: 60).run().hash }
        #expect(hashes == (UInt64(1)...6).map { ReplicaScenario(seed: $0, length: 60).run().hash })
        #expect(Set(hashes).count == 6)
    }

    @Test(
        "a defect on purpose is noticed",
        arguments: [
            SimulatedDefect.answersEarly, .lyingDisk, .oldDisk, .lostTail, .alteredDelta, .lonely, .noTimers,
            .core(.removesUnseen), .core(.advancesEarly), .core(.ignoresDependencies),
        ])
    func defects(_ defect: SimulatedDefect) {
        let found = (UInt64(1)...150).first { ReplicaScenario(seed: $0).run(defect).violation != nil }
        #expect(found != nil, "\(defect)")
    }

    @Test("a failing world is shrunk to the steps that it needs, which can be pasted")
    func shrinking() {
        for seed in UInt64(1)...150 {
            let scenario = ReplicaScenario(seed: seed)
            guard scenario.run(.answersEarly).violation != nil else { continue }
            let small = scenario.shrunk(.answersEarly, runs: 60)
            #expect(small.run(.answersEarly).violation != nil && small.run().violation == nil)
            #expect(small.steps.count < scenario.steps.count / 2)
            #expect("\(small)".contains(".at("))
            return
        }
        Issue.record("no seed notices answers that leave early")
    }
}
