// Runs many seeds of `PlannerWorld` with the optimized planner: `PlannerProbe FIRST LAST`.

import Glibc
import PlannerWorld

let bounds: [UInt64] = CommandLine.arguments.dropFirst().compactMap { UInt64($0) }
guard bounds.count == 2, bounds[0] <= bounds[1] else {
    print("usage: PlannerProbe FIRST LAST")
    exit(64)
}
var world = PlannerWorld()
do { for seed in bounds[0]...bounds[1] { try world.run(seed: seed) } } catch {
    print(error)
    exit(1)
}
let tally: [String] = PlannerWorld.Event.allCases.map { "\($0) \(world.counts[$0] ?? 0)" }
print("\(bounds[1] - bounds[0] + 1) seeds passed: \(tally.joined(separator: ", "))")
