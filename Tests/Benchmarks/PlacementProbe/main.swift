// PlacementProbe FIRST COUNT: so many random histories of hosts that place work, from that seed on.
// PlacementProbe burst WORKLOADS HOSTS SEED: so many workloads applied within a second.
// PlacementProbe loss WORKLOADS HOSTS SEED: a tenth of the hosts is lost at once.
// PlacementProbe sealing ROUNDS HOSTS WORKLOADS: the cost of sealing so many orders.

import Glibc
import Primitives
import Simulator

let numbers = CommandLine.arguments.dropFirst().compactMap { UInt64($0) }
if CommandLine.arguments.dropFirst().first == "burst", numbers.count == 3 {
    let burst = try PlacementBurst(Int(numbers[0]), hosts: Int(numbers[1]), seed: numbers[2])
    let tally = burst.world.tally
    let delays = burst.world.tally.delays.sorted()
    print(
        "\(tally.starts) starts, \(tally.ends) ends, the fullest host has \(burst.fullest) % of the mean; placed after ms: "
            + "median \(delays[delays.count / 2]), p99 \(delays[delays.count * 99 / 100]); "
            + "\(tally.overbooked.count) times overbooked, \(burst.world.shortcomings.prefix(3))")
    exit(0)
}
if CommandLine.arguments.dropFirst().first == "loss", numbers.count == 3 {
    let loss = try PlacementLoss(Int(numbers[0]), hosts: Int(numbers[1]), seed: numbers[2])
    print(
        "an idle host's heartbeats: \(loss.idleBytes) B/s; each workload runs once "
            + "\(loss.healed.map { "after \($0.milliseconds) ms" } ?? "never"), "
            + "with \(loss.tally.starts) starts and \(loss.tally.ends) ends")
    exit(loss.healed == nil ? 1 : 0)
}
if CommandLine.arguments.dropFirst().first == "sealing", numbers.count == 3 {
    try SealingCost.run(rounds: Int(numbers[0]), hosts: Int(numbers[1]), workloads: Int(numbers[2]))
    exit(0)
}
guard numbers.count == 2 else {
    fatalError("usage: PlacementProbe FIRST COUNT, or burst WORKLOADS HOSTS SEED")
}
var healed: [UInt64] = []
var failures = 0
var (starts, ends) = (0, 0)
for seed in numbers[0]..<(numbers[0] + numbers[1]) {
    // A single history is printed as it heals.
    let history = try PlacementHistory(seed: seed) { world in
        if numbers[1] == 1 { print(world.now.nanoseconds / 1_000_000, world.shortcomings) }
    }
    starts += history.world.tally.starts
    ends += history.world.tally.ends
    let isWrong = !history.world.tally.overbooked.isEmpty || !history.world.tally.doubled.isEmpty
    if let duration = history.healed, duration <= .seconds(20), !isWrong {
        healed.append(duration.milliseconds)
    } else {
        failures += 1
        let duration = history.healed.map { "after \($0.milliseconds) ms" } ?? "never"
        print(
            "seed \(seed), as wanted \(duration): \(history.world.shortcomings) \(history.world.tally.overbooked.prefix(3)) \(history.world.tally.doubled.prefix(3))"
        )
    }
}
healed.sort()
print(
    "\(numbers[1]) histories, \(failures) failed, \(starts) starts, \(ends) ends; all as wanted after ms: median "
        + "\(healed.isEmpty ? 0 : healed[healed.count / 2]), worst \(healed.last ?? 0)")
exit(failures == 0 ? 0 : 1)
