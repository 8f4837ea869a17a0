// How fast the simulator's world of replicas runs: virtual time against this process's. Tests/Benchmarks/simulation
// runs it and shows what it prints, a line of JSON. A seed that fails is printed with the steps that it needs.
//
//   ReplicaWorldProbe [SEEDS [FIRST]]
//   ReplicaWorldProbe zoo                       the worlds that notice planted defects of Raft; needs the debug build
//   ReplicaWorldProbe strong [SEEDS [FIRST]]    replicas of a strong state: violations alone

import Dispatch
import Glibc
import Primitives
import ReplicatedState
import Simulator

func processorSeconds() -> Double {
    var time = timespec()
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
}

let arguments = CommandLine.arguments.dropFirst().compactMap { UInt64($0) }
let count = arguments.first ?? 300
let first = arguments.dropFirst().first ?? 1
if CommandLine.arguments.dropFirst().first == "strong" {
    var counts = StrongWorld.Counts()
    for seed in first..<first + count {
        let outcome = StrongScenario(seed: seed).run()
        counts += outcome.counts
        if let violation = outcome.violation {
            let small = StrongScenario(seed: seed).shrunk()
            print("seed \(seed): \(violation)\n\(small)\n\(small.run { print($0) }.violation ?? "")")
            exit(1)
        }
    }
    print("\(count) worlds in \(Int(processorSeconds())) s: \(counts)")
    exit(0)
}
// The first world that notices each fault of Raft, for the table of RaftZooTests.
if CommandLine.arguments.dropFirst().first == "zoo" {
    DispatchQueue.concurrentPerform(iterations: InjectedRaftDefect.allCases.count) { index in
        let mutant = InjectedRaftDefect.allCases[index]
        guard mutant != .none else { return }
        let world = (1...1_000).first { RaftScenario(seed: $0).run(mutant).violation != nil }
        print("\(mutant): \(world.map(String.init) ?? "unnoticed")")
    }
    exit(0)
}
let begun = processorSeconds()
var simulated = 0.0
var healing = 0.0
var counts = ReplicaWorld.Counts()
for seed in first..<first + count {
    let scenario = ReplicaScenario(seed: seed)
    let outcome = scenario.run()
    simulated += outcome.simulated.seconds
    healing = max(healing, outcome.healing.seconds)
    counts += outcome.counts
    if let violation = outcome.violation {
        print("seed \(seed): \(violation)\n\(scenario.shrunk())")
        exit(1)
    }
}
let spent = processorSeconds() - begun
print(
    """
    {"seeds": \(count), "virtual_s": \(simulated), "processor_s": \(spent), "speed": \(simulated / spent), \
    "healing_s": \(healing), "events": \(counts.events), "requests": \(counts.requests), \
    "acknowledged": \(counts.acknowledged), "refused": \(counts.refused), "messages": \(counts.messages), \
    "crashes": \(counts.crashes), "equalities": \(counts.equalities), \
    "reconciliations": \(counts.reconciliations), "snapshots": \(counts.snapshots)}
    """)
