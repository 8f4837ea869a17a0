import Foundation
import ReplicatedState
import Simulator
import Testing

/// Deliberate bugs, each of which the simulated worlds must detect.
@Suite("Injected Raft faults")
struct RaftZooTests {
    struct Exhibit: CustomTestStringConvertible, Sendable {
        let mutant: InjectedRaftDefect
        /// The real system that had this bug; nil for an invented one.
        let origin: String?
        /// The first world that has noticed it.
        let world: UInt64

        init(_ mutant: InjectedRaftDefect, _ origin: String? = nil, world: UInt64) {
            self.mutant = mutant
            self.origin = origin
            self.world = world
        }

        var testDescription: String { origin.map { "\(mutant), as in \($0)" } ?? "\(mutant)" }
    }

    private static let exhibits: [Exhibit] = [
        Exhibit(.recoversByTerm, world: 247),
        Exhibit(.countsWitness, world: 11),
        Exhibit(.speaksBeforeDisk, "etcd: reads after lost writes", world: 9),
        Exhibit(.reusesContext, "etcd: reads after a pause", world: 372),
        Exhibit(.keepsOldMembers, "openraft: members after a snapshot", world: 497),
        Exhibit(.truncatesCompacted, "openraft: purged logs", world: 6),
        Exhibit(.renewsSnapshots, "NuRaft: snapshots that begin anew", world: 2),
        Exhibit(.truncatesAlways, "akka-raft: late messages", world: 2),
        Exhibit(.commitsUnmatched, "copycat, ScyllaDB: entries that the leader hasn't", world: 17),
        Exhibit(.readsAlone, "RedisRaft: stale reads", world: 6),
        Exhibit(.votesForStale, world: 4), Exhibit(.forgetsVotes, world: 12),
        Exhibit(.countsUnstored, world: 32), Exhibit(.matchesAll, world: 52),
        Exhibit(.skipsPrevious, world: 11), Exhibit(.runsTwice, world: 1), Exhibit(.reusesRound, world: 39),
        Exhibit(.readsBeforeStart, world: 1), Exhibit(.changesAtOnce, world: 275),
        Exhibit(.ignoresOutgoing, world: 392), Exhibit(.dropsSessions, world: 9),
        Exhibit(.forgetsMark, world: 11),
        Exhibit(.skipsPreVote, world: 101), Exhibit(.neverRepeats, world: 4),
        Exhibit(.savesCommitted, world: 2),
    ]

    /// No world has noticed these so far. `RaftLogTests` has the trace of the first.
    private static let escaped: [InjectedRaftDefect] = [
        .commitsOldTerm, .keepsConflict, .installsOlder, .leadsForever,
    ]

    @Test("every Raft mutant is listed as either detected or known to escape")
    func complete() {
        let known = Self.exhibits.map(\.mutant) + Self.escaped
        #expect(Set(known) == Set(InjectedRaftDefect.allCases).subtracting([.none]))
        print("zoo of Raft: \(Self.exhibits.count) of \(known.count) faults noticed; not \(Self.escaped)")
    }

    /// A change of the core may lead a world another way: `ReplicaWorldProbe zoo` finds the first that notices each fault.
    @Test("every fault is noticed within a thousand worlds", arguments: exhibits)
    func fault(exhibit: Exhibit) {
        #expect(
            RaftScenario(seed: exhibit.world).run(exhibit.mutant).violation != nil,
            "world \(exhibit.world) doesn't notice \(exhibit.mutant): see `ReplicaWorldProbe zoo`")
    }
}
