import Foundation
import PlannerWorld
import Planning
import Primitives
import Testing

@Suite("The planner under generated projects, edits, killed commands and two managers")
struct PlannerWorldTests {
    private static var seeds: ClosedRange<UInt64> {
        let environment = ProcessInfo.processInfo.environment
        if let seed = environment["MESH_TEST_SEED"].flatMap({ UInt64($0) }) { return seed...seed }
        return 1...(environment["MESH_TEST_LONG"] == nil ? 60 : 10_000)
    }

    @Test("no seed breaks an invariant")
    func seeds() throws {
        var world = PlannerWorld()
        for seed in Self.seeds { try world.run(seed: seed) }
        for event in PlannerWorld.Event.allCases where Self.seeds.count > 1 {
            #expect(world.counts[event, default: 0] > 0, "\(event)")
        }
    }

    /// Each reverted fix with the invariant that it breaks, and a seed that shows it.
    private static let planted: [(InjectedPlannerBug, PlannerViolation.Invariant, UInt64)] = [
        (.choosesHomesByMember, .oneHome, 3),
        (.ignoresSelection, .staysInSelection, 1),
        (.refusesLate, .refusalChangesNothing, 23),
        (.restartsUnchanged, .finishes, 1),
        (.previewsCrashedAsSame, .previewHolds, 8),
        (.leavesCrashedInDomain, .oneEffect, 8),
        (.skipsHealthWait, .reachesState, 1),
        (.stopsAtOnce, .stopsInOrder, 3),
        (.runsAppliedVersion, .runsTheFile, 88),
        (.removesDataUnasked, .keepsData, 2),
        (.ignoresLeftoverContainers, .movesAllOfDocker, 10),
    ]

    private func firstSeed(
        breaking invariant: PlannerViolation.Invariant, from start: UInt64, _ given: PlannerWorld
    ) -> UInt64? {
        var world = given
        return (start...start + 400).first { seed in
            do throws(PlannerViolation) { try world.run(seed: seed) } catch {
                return error.invariant == invariant
            }
            return false
        }
    }

    @Test("each invariant fails if its fix is reverted", arguments: planted)
    func reverted(_ defect: InjectedPlannerBug, _ invariant: PlannerViolation.Invariant, _ seed: UInt64) {
        var world = PlannerWorld()
        world.planner.defect = defect
        #expect(firstSeed(breaking: invariant, from: seed, world) == seed)
    }

    @Test("a runner that ignores the expected orders lets a command replace one that it never saw")
    func withoutExpectations() {
        var world = PlannerWorld()
        world.checksExpectations = false
        #expect(firstSeed(breaking: .seesWhatItReplaces, from: 1, world) != nil)
    }

    @Test("every defect and every invariant has its case")
    func isComplete() {
        #expect(Set(Self.planted.map(\.0) + [.none]) == Set(InjectedPlannerBug.allCases))
        #expect(
            Set(Self.planted.map(\.1) + [.seesWhatItReplaces]) == Set(PlannerViolation.Invariant.allCases))
    }
}
