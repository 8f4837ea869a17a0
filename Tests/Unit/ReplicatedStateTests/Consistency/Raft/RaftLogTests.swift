import Primitives
import Testing

@testable import ReplicatedState

@Suite("The replicated log, piece by piece")
struct RaftLogTests {
    private func entry(_ term: UInt64, _ number: UInt8 = 0) -> RaftEntry {
        RaftEntry(term: term, .changes(RaftProperties.tag, [number], answer: []))
    }

    @Test("messages and records are read as they were written, and versions of later releases refused")
    func coding() throws {
        for message in RaftProperties.messages {
            #expect(try RaftMessage(encoded: message.encoded()) == message)
            var later = message.encoded()
            later[0] += 1
            #expect(throws: CompactDecodingError.unknown(what: "version", value: 2)) {
                try RaftMessage(encoded: later)
            }
        }
        for record in RaftProperties.records {
            #expect(try RaftDiskRecord(type: record.type, record.encoded()) == record)
        }
        let persistentState = RaftProperties.remembered
        #expect(try RaftPersistentState(encoded: persistentState.encoded()) == persistentState)
    }

    @Test("the later record in the file counts, whatever its term")
    func laterRecordCounts() {
        var persistentState = RaftPersistentState()
        let records = [(1, 1), (2, 3), (3, 3), (2, 2)] as [(UInt64, UInt64)]
        let areTaken = records.map { persistentState.replay(.entry(index: $0, entry($1))) }
        #expect(areTaken.allSatisfy { $0 } && persistentState.entries.map(\.term) == [1, 2])
        let isGapTaken = persistentState.replay(.entry(index: 4, entry(3)))
        #expect(!isGapTaken)
    }

    /// Figure 8 of the Raft paper: another leader may still replace it.
    @Test("an entry of an earlier term is committed only with one of the leader's own behind it")
    func earlierTerms() {
        let ids = (1...3).map { RaftNodeID(UInt64($0)) }
        var persistentState = RaftPersistentState()
        persistentState.snapshot.members = RaftMembership(voters: ids)
        persistentState.entries = [entry(1), entry(2)]
        persistentState.hardState.currentTerm = 3
        for (mutant, expected) in [(.none, 0), (.commitsOldTerm, 2)] as [(InjectedRaftDefect, UInt64)] {
            var now = MonotonicTime(nanoseconds: 1_000_000_000)
            var core = RaftCore(
                RaftConfiguration(id: ids[0]), persistentState: persistentState, records: 0, at: now,
                randomState: 1)
            core.mutant = mutant
            now = now + .seconds(1)
            core.handleDeadline(at: now)
            for (term, isPreVote) in [(3, true), (4, false)] as [(UInt64, Bool)] {
                core.receive(
                    .init(term: term, .requestVoteReply(.init(isPreVote: isPreVote, isGranted: true))),
                    from: ids[1], at: now)
                core.handlePersisted(throughRecord: term * 10, at: now)
            }
            let isLeading = core.isLeader
            let last = core.lastPosition
            #expect(isLeading && last == RaftLogPosition(index: 3, term: 4))
            for (index, commit) in [(2, expected), (3, 3)] as [(UInt64, UInt64)] {
                core.receive(
                    .init(term: 4, .appendEntriesReply(.init(round: 0, outcome: .matches(index)))),
                    from: ids[1],
                    at: now)
                #expect(core.commitIndex == commit)
            }
        }
    }

    @Test(
        "a majority decides; both halves of a change; and with a witness both replicas, or the one that is left"
    )
    func quorums() {
        let ids = (0...5).map { RaftNodeID(UInt64($0)) }
        let has = { (reached: [UInt64]) in { (id: RaftNodeID) in reached[Int(id.number)] } }
        let three = RaftMembership(voters: Array(ids[0...2]))
        #expect(three.valueReachedByElectionQuorum(has([9, 5, 1])) == 5)
        let joint = RaftMembership(voters: Array(ids[2...4]), outgoing: Array(ids[0...2]))
        #expect(joint.valueReachedByElectionQuorum(has([9, 3, 1, 8, 7])) == 3)
        let both = RaftMembership(voters: [ids[0], ids[1]], witness: ids[2])
        #expect(
            both.valueReachedByCommitQuorum(has([9, 4, 9])) == 4
                && both.valueReachedByElectionQuorum(has([9, 4, 9])) == 9)
        let one = RaftMembership(voters: [ids[0]], learners: [ids[1]], witness: ids[2])
        #expect(
            one.valueReachedByCommitQuorum(has([9, 4, 6])) == 6
                && one.valueReachedByElectionQuorum(has([9, 4, 6])) == 6)
    }

    @Test("a request runs once, in the order of its replica, and its answer stays until that has it")
    func sessions() {
        var sessions = RaftClientSessions()
        let tag = { (number: UInt64, settled: UInt64, incarnation: UInt64) in
            RaftRequestID(
                node: RaftProperties.node, incarnation: incarnation, number: number, settled: settled)
        }
        #expect(sessions.status(of: tag(2, 0, 1)) == .dropped)
        let first = [tag(1, 0, 1), tag(2, 0, 1), tag(2, 0, 1)].map {
            sessions.recordRequest($0, answer: [UInt8($0.number)])
        }
        #expect(first == [true, true, false])
        #expect(sessions.status(of: tag(1, 0, 1)) == .answered([1]))
        sessions.recordRequest(tag(3, 1, 1), answer: [3])
        #expect(sessions.status(of: tag(1, 0, 1)) == .dropped)
        #expect(sessions.status(of: tag(2, 1, 1)) == .answered([2]))
        // Given up: 4 and 5.
        #expect(sessions.status(of: tag(6, 5, 1)) == .next)
        sessions.recordRequest(tag(1, 0, 2), answer: [])
        #expect(sessions.status(of: tag(4, 3, 1)) == .dropped, "an earlier life's request comes late")
    }

    @Test("a log that was cut and compacted still knows its members")
    func members() {
        let first = RaftMembership(voters: [RaftNodeID(1)])
        let second = RaftProperties.members
        var log = RaftLog(base: RaftLogPosition(), members: first)
        for entry in [entry(1), RaftEntry(term: 1, .members(second)), entry(2)] { log.append(entry) }
        #expect(log.members == second && log.members(at: 1) == first)
        var cut = log
        cut.truncate(from: 2)
        #expect(cut.members == first && cut.last == RaftLogPosition(index: 1, term: 1))
        log.compact(through: 2)
        #expect(
            log.members == second && log.membersIndex == 2 && log.term(at: 2) == 1 && log.term(at: 1) == nil)
        #expect(log.entries(from: 3, bytes: 1).count == 1 && log.entries(from: 4, bytes: 9).isEmpty)
    }
}
