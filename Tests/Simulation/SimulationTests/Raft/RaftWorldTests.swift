import Foundation
import Simulator
import Testing

@Suite("Raft through crashes, cuts, pauses and changes of members")
struct RaftWorldTests {
    private static let seeds: ClosedRange<UInt64> = Seeds.through(200, long: 10_000)

    @Test("no seed loses what was acknowledged, or shows a history that isn't linearizable")
    func seeds() {
        var counts = RaftWorld.Counts()
        let clock = ContinuousClock()
        let begun = clock.now
        for seed in Self.seeds {
            var scenario = RaftScenario(seed: seed)
            scenario.isSparing = seed % 2 == 0
            let outcome = scenario.run()
            counts += outcome.counts
            if let violation = outcome.violation {
                Issue.record("seed \(seed): \(violation)\n\(scenario.shrunk())")
                return
            }
        }
        let spent = begun.duration(to: clock.now) / .seconds(1)
        print("\(Self.seeds.count) worlds of Raft in \(Int(spent)) s: \(counts)")
        guard Self.seeds.count > Seeds.few else { return }
        // The seeds have exercised the intended events.
        let worlds = Self.seeds.count
        #expect(
            counts.answered > 100 * worlds && counts.crashes > 2 * worlds && counts.elections > 3 * worlds)
        #expect(counts.snapshots > worlds && counts.memberships > worlds / 2)
    }

    @Test("the same seed gives the same run, and different seeds give different runs")
    func determinism() {
        let hashes = (UInt64(1)...6).map { RaftScenario(seed: $0, milliseconds: 2_000).run().hash }
        #expect(hashes == (UInt64(1)...6).map { RaftScenario(seed: $0, milliseconds: 2_000).run().hash })
        #expect(Set(hashes).count == 6)
    }
}
