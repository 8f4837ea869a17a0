// Properties that must hold of the parsers of the replicated log, on every input.

import SeededInput

@testable import ReplicatedState

enum RaftProperties {
    static let all: [Mutations.Property] = [
        ("raft-message", message), ("raft-record", record), ("raft-memory", persistentState),
    ]

    /// A parsed value encodes to the same bytes.
    @Sendable static func message(_ bytes: [UInt8]) {
        guard let message = try? RaftMessage(encoded: bytes) else { return }
        precondition(message.encoded() == bytes)
    }

    @Sendable static func record(_ bytes: [UInt8]) {
        for type in UInt8(1)...3 {
            guard let record = try? RaftDiskRecord(type: type, bytes) else { continue }
            precondition(record.type == type && record.encoded() == bytes)
        }
    }

    @Sendable static func persistentState(_ bytes: [UInt8]) {
        guard let persistentState = try? RaftPersistentState(encoded: bytes) else { return }
        precondition(persistentState.encoded() == bytes)
    }

    static let seeds: [[UInt8]] =
        messages.map { $0.encoded() } + records.map { $0.encoded() } + [remembered.encoded()]

    static let node = RaftNodeID(7)
    static let tag = RaftRequestID(node: node, incarnation: 3, number: 300, settled: 299)
    static let members = RaftMembership(
        voters: [RaftNodeID(1), RaftNodeID(2)], outgoing: [RaftNodeID(1)], learners: [RaftNodeID(5)])
    static let entries = [
        RaftEntry(term: 2, .noOp), RaftEntry(term: 2, .members(members)),
        RaftEntry(term: 200, .changes(tag, [1, 2, 3], answer: [4])),
    ]
    private static let position = RaftLogPosition(index: 1_000, term: 200)
    private static let snapshot = RaftSnapshotID(lastIncluded: position, bytes: 10, checksum: 0xDEAD_BEEF)

    static let messages: [RaftMessage] = [
        .init(term: 1, .term), .init(term: 2, .timeoutNow),
        .init(term: 3, .requestVote(.init(last: position, isPreVote: true, isLeadershipTransfer: false))),
        .init(term: 3, .requestVoteReply(.init(isPreVote: false, isGranted: true))),
        .init(
            term: 200,
            .appendEntries(.init(previous: position, leaderCommit: 999, round: 5, entries: entries))),
        .init(term: 200, .appendEntriesReply(.init(round: 5, outcome: .matches(1_003)))),
        .init(
            term: 200,
            .appendEntriesReply(.init(round: 5, outcome: .differs(previous: 1_000, matchHint: position)))),
        .init(term: 200, .readIndex(.max)), .init(term: 200, .readIndexReply(1, index: 1_003)),
        .init(term: 200, .committed(1_003)),
        .init(term: 200, .request(tag, Array("SET a b".utf8))),
        .init(
            term: 200,
            .installSnapshot(.init(snapshot: snapshot, offset: 4, round: 6, bytes: [1, 2, 3, 4, 5, 6]))),
        .init(term: 200, .installSnapshotReply(snapshot, offset: 10)),
    ]

    static let records: [RaftDiskRecord] = [
        .entry(index: 1_001, entries[2]), .begin(position, members), .hardState(hardState),
    ]

    static var hardState: RaftHardState {
        var hardState = RaftHardState()
        hardState.currentTerm = 200
        hardState.votedFor = node
        hardState.incarnation = 3
        return hardState
    }

    static var remembered: RaftPersistentState {
        var persistentState = RaftPersistentState()
        var sessions = RaftClientSessions()
        sessions.recordRequest(tag, answer: [9, 9])
        persistentState.hardState = hardState
        persistentState.snapshot = RaftSnapshot(
            lastIncluded: position, members: members, sessions: sessions, state: [1, 2, 3])
        persistentState.entries = entries
        return persistentState
    }
}
