import Testing

@testable import ReplicatedState

@Suite("Convergence of replicas")
struct CRDTPropertyTests {
    @Test(
        "replicas converge under any history, delivery order and duplication",
        arguments: RandomCommands.Subject.allCases)
    func convergence(subject: RandomCommands.Subject) throws {
        for seed in 0..<UInt64(60) {
            var history = RandomHistory(seed: seed, subject)
            try history.run(steps: 120)
            #expect(history.failures == [], "seed \(seed)")
            if !history.failures.isEmpty { return }
        }
    }

    @Test(
        "the convergence check detects injected defects",
        arguments: [ReplicatedStore.InjectedDefect.ignoresDependencies, .removesUnseen])
    func mutants(mutant: ReplicatedStore.InjectedDefect) throws {
        let isNoticed = (0..<UInt64(40)).contains { seed in
            var history = RandomHistory(seed: seed, .everything, mutant: mutant)
            do { try history.run(steps: 120) } catch { return true }
            return !history.failures.isEmpty
        }
        #expect(isNoticed)
    }
}
