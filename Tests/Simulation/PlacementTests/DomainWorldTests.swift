import Foundation
import Simulator
import Testing

@Suite("Volumes through crashes, partitions, bad disks and commands")
struct DomainWorldTests {
    private static var seeds: ClosedRange<UInt64> {
        let environment: [String: String] = ProcessInfo.processInfo.environment
        if let seed = environment["MESH_TEST_SEED"].flatMap({ UInt64($0) }) { return seed...seed }
        if environment["MESH_TEST_QUICK"] != nil { return 1...2 }
        return 1...(environment["MESH_TEST_LONG"] == nil ? 300 : 11_000)
    }

    @Test("no seed has two writers, destroys a write, starts on older data or stays down")
    func seeds() {
        var counts: [DomainOutcome.Event: Int] = [:]
        let seeds: ClosedRange<UInt64> = Self.seeds
        var failures = 0
        for seed in seeds {
            let scenario = DomainScenario(seed: seed)
            let outcome: DomainOutcome = scenario.run()
            counts.merge(outcome.counts, uniquingKeysWith: +)
            guard let violation = outcome.violation else { continue }
            let small: DomainScenario = scenario.shrunk()
            let trace: String = small.run(isTraced: true).trace.joined(separator: "\n")
            Issue.record("seed \(seed): \(violation.text)\n\(small)\n\(trace)")
            failures += 1
            if failures == 10 { return }
        }
        let tally: [String] = DomainOutcome.Event.allCases.map { "\($0) \(counts[$0] ?? 0)" }
        print("\(seeds.count) domains: \(tally.joined(separator: ", "))")
        guard seeds.count > 2 else { return }
        // The seeds have exercised the intended events.
        let usual: [DomainOutcome.Event] = [
            .copy, .copySetAside, .deletion, .hold, .takeover, .move, .acceptance, .restoration,
            .crashBetweenSteps, .lostAnswer, .forecast,
        ]
        for event in usual { #expect(counts[event, default: 0] * 100 > seeds.count, "\(event)") }
        // Fewer than one seed in a hundred has these.
        let rare: [DomainOutcome.Event] = [.repair, .lostHome, .rejoining]
        for event in rare where seeds.count >= 10_000 { #expect(counts[event, default: 0] > 0, "\(event)") }
    }

    @Test(
        "seeds that have shown faults pass",
        arguments: [926, 1_791, 4_990, 7_849, 9_158, 10_384, 10_912] as [UInt64])
    func mended(seed: UInt64) { #expect(DomainScenario(seed: seed).run().violation == nil) }

    @Test("the same seed goes the same way, and another one another")
    func determinism() {
        let traces: [[String]] = (UInt64(1)...3).map { DomainScenario(seed: $0).run(isTraced: true).trace }
        #expect(traces == (UInt64(1)...3).map { DomainScenario(seed: $0).run(isTraced: true).trace })
        #expect(Set(traces).count == 3)
    }

    /// Each defect with the invariant that it breaks, and a seed that shows it.
    private static let planted: [(DomainDefect, DomainOutcome.Invariant, UInt64)] = [
        (.ignoresLease, .oneWriter, 104),
        (.overwritesCopies, .keepsWrites, 1),
        (.deletesFormerData, .keepsWrites, 6),
        (.skipsGate, .startsOnNewest, 1),
        (.skipsLastPass, .movesAll, 4),
        (.neverRetries, .recovers, 1),
        (.acceptsNothing, .recovers, 1),
        (.sharesUse, .startsOnNewest, 137),
        (.neverTakesOver, .forecastHolds, 1),
        (.ignoresGroup, .oneHome, 1),
    ]

    @Test("a defect on purpose is noticed", arguments: planted)
    func defects(_ defect: DomainDefect, _ invariant: DomainOutcome.Invariant, _ first: UInt64) {
        // A change of the product may send a seed another way, so later ones count too.
        let found: UInt64? = (first..<first + 1_000).first {
            DomainScenario(seed: $0).run(defect).violation?.invariant == invariant
        }
        #expect(found != nil)
    }

    /// Defects that need two faults at exact moments, which few seeds have.
    private static let scripted: [(DomainDefect, UInt64, [DomainStep])] = [
        (
            .adoptsUnmarked, 2,
            [
                DomainStep(.idle, .home, pause: 5), DomainStep(.stop, .home, pause: 4),
                DomainStep(.restore, .home, pause: 0), DomainStep(.emptyDirectory, .home, pause: 1),
            ]
        ),
        (
            .trustsRecords, 1,
            [
                DomainStep(.stop, .home, pause: 4),
                // The two passes and the receipt take seven steps, so the former home ends before its deletion.
                DomainStep(.killBetweenSteps, .host(0), seconds: 20, variant: 7, pause: 0),
                DomainStep(.move, .host(2), other: .host(1), pause: 12),
                DomainStep(.emptyDirectory, .host(1), pause: 25),
            ]
        ),
        (
            .publishesLater, 3,
            [
                DomainStep(.fillDisk, .host(2), seconds: 60, pause: 3),
                DomainStep(.killBetweenSteps, .host(1), seconds: 60, variant: 1, pause: 0),
                DomainStep(.idle, .home, pause: 5), DomainStep(.kill, .host(1), seconds: 60, pause: 0),
                DomainStep(.setHostBack, .host(0), seconds: 60, pause: 1),
            ]
        ),
    ]

    @Test("a history that seeds seldom find fails with its defect, and only with that", arguments: scripted)
    func histories(_ defect: DomainDefect, _ copies: UInt64, _ steps: [DomainStep]) {
        let scenarios: [DomainScenario] = (UInt64(1)...3).map {
            DomainScenario(copies: copies, steps: steps, seed: $0)
        }
        #expect(scenarios.contains { $0.run(defect).violation != nil })
        for scenario in scenarios { #expect(scenario.run().violation == nil) }
    }

    @Test("each defect is planted, and each invariant has one")
    func coverage() {
        let defects: [DomainDefect] = Self.planted.map { $0.0 } + Self.scripted.map { $0.0 }
        #expect(Set(defects) == Set(DomainDefect.allCases))
        #expect(Set(Self.planted.map(\.1)) == Set(DomainOutcome.Invariant.allCases))
    }
}
