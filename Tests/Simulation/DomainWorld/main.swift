// Runs histories of `DomainWorld`. It is a program of its own, since it replaces functions of libc.
//
//   DomainWorld FIRST LAST [--brief]    runs these seeds, and prints the shortest history of each failure; seeds from
//                                       1000000 on have `sync`
//   DomainWorld --trace SEED            prints one history, event by event
//   DomainWorld --scripts FIRST LAST    runs each `DomainScript` with these seeds, and prints the history of each failure;
//                                       names of scripts may follow
//   DomainWorld --self-test             plants each defect, and checks that a seed always goes the same way

import Glibc
import Workloads

/// Starts this program again with the same order of dictionaries in each run, and with the simulated hosts' directories.
func restartWithOwnEnvironment() {
    guard getenv("SWIFT_DETERMINISTIC_HASHING") == nil else { return }
    let variables: [String] = [
        "SWIFT_DETERMINISTIC_HASHING=1", "HOME=/", "PATH=/usr/bin", "TZ=UTC", "RESTIC_PASSWORD=secret",
        "MESH_STATE_DIR=" + DomainWorld.paths.state, "MESH_RUNTIME_DIR=" + DomainWorld.paths.runtime,
        "LD_PRELOAD=" + (getenv("LD_PRELOAD").map { String(cString: $0) } ?? ""),
    ]
    execve("/proc/self/exe", CommandLine.unsafeArgv, variables.map { strdup($0) } + [nil])
    preconditionFailure("the program can't be started again")
}

func run(_ seeds: ClosedRange<UInt64>, isBrief: Bool) -> Bool {
    var counts: [DomainOutcome.Event: Int] = [:]
    var failures: Int = 0
    for seed in seeds {
        let scenario = DomainScenario(seed: seed)
        let outcome: DomainOutcome = scenario.run()
        counts.merge(outcome.counts, uniquingKeysWith: +)
        guard let violation = outcome.violation else { continue }
        failures += 1
        print("seed \(seed) breaks \(violation.invariant): \(violation.text)")
        fflush(nil)
        guard !isBrief else { continue }
        let small: DomainScenario = scenario.shrunk()
        print(([small.description] + small.run(isTraced: true).trace).joined(separator: "\n"))
        if failures == 3 { return false }
    }
    let tally: [String] = DomainOutcome.Event.allCases.map { "\($0) \(counts[$0] ?? 0)" }
    print("\(seeds.count - failures) of \(seeds.count) seeds passed: \(tally.joined(separator: ", "))")
    let usual: [DomainOutcome.Event] =
        seeds.lowerBound >= DomainScenario.firstSyncSeed
        ? [.syncedWrite, .writeAlone, .syncedTakeover, .move]
        : [
            .copy, .setAside, .deletion, .hold, .takeover, .move, .backup, .forecast, .editDelivered,
            .interruption,
        ]
    let unseen: [DomainOutcome.Event] = seeds.count < 40 ? [] : usual.filter { counts[$0] == nil }
    if !unseen.isEmpty { print("no seed had these events: \(unseen)") }
    return failures == 0 && unseen.isEmpty
}

func runScripts(_ scripts: [DomainScript], _ seeds: ClosedRange<UInt64>) -> Bool {
    var hasPassed: Bool = true
    for script in scripts {
        guard let seed = seeds.first(where: { script.scenario(seed: $0).run().violation != nil }) else {
            print("\(script): \(seeds.count) seeds passed")
            continue
        }
        print(script.scenario(seed: seed).run(isTraced: true).trace.joined(separator: "\n"))
        print("\(script): seed \(seed) fails")
        hasPassed = false
    }
    return hasPassed
}

func testItself() -> Bool {
    let traces: [[String]] = [1, 2, 1].map { DomainScenario(seed: $0).run(isTraced: true).trace }
    var isSound: Bool = traces[0] == traces[2] && traces[0] != traces[1]
    if !isSound { print("a seed doesn't determine its history") }
    for defect in DomainDefect.allCases {
        // A change of the product may send a seed another way, so later ones count too.
        let found: UInt64? = (defect.firstSeed..<defect.firstSeed + 300).first {
            defect.scenario(seed: $0).run(defect).violation?.invariant == defect.brokenInvariant
        }
        print("\(defect): \(found.map { "seed \($0) breaks" } ?? "NO SEED BREAKS") \(defect.brokenInvariant)")
        fflush(nil)
        isSound = isSound && found != nil
    }
    return isSound
}

restartWithOwnEnvironment()
SimulatedProcess.install()
let words: [String] = Array(CommandLine.arguments.dropFirst())
let numbers: [UInt64] = words.compactMap { UInt64($0) }
if words == ["--self-test"] { exit(testItself() ? 0 : 1) }
if words.first == "--trace", numbers.count == 1 {
    let scenario = DomainScenario(seed: numbers[0])
    let outcome: DomainOutcome = scenario.run(isTraced: true)
    print(([scenario.description] + outcome.trace).joined(separator: "\n"))
    exit(outcome.violation == nil ? 0 : 1)
}
guard numbers.count == 2, numbers[0] <= numbers[1] else {
    print("usage: DomainWorld FIRST LAST [--brief | --scripts] | --trace SEED | --self-test")
    exit(64)
}
if words.contains("--scripts") {
    let scripts: [DomainScript] = words.filter { $0 != "--scripts" && UInt64($0) == nil }.map { name in
        guard let script = DomainScript(rawValue: name) else {
            print("there is no script \(name); the scripts are \(DomainScript.allCases.map(\.rawValue))")
            exit(64)
        }
        return script
    }
    exit(runScripts(scripts.isEmpty ? DomainScript.allCases : scripts, numbers[0]...numbers[1]) ? 0 : 1)
}
exit(run(numbers[0]...numbers[1], isBrief: words.contains("--brief")) ? 0 : 1)
