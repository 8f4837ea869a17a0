// What must hold of the parsers of the replicated log, on every input.

import SeededInput

@testable import ReplicatedState

enum RaftProperties {
    static let all: [Mutations.Property] = [
        ("raft-message", message), ("raft-record", record), ("raft-memory", memory),
    ]

    /// What is read is written as the same bytes.
    @Sendable static func message(_ bytes: [UInt8]) {
        guard let message = try? RaftMessage(encoded: bytes) else { return }
        precondition(message.encoded() == bytes)
    }

    @Sendable static func record(_ bytes: [UInt8]) {
        for type in UInt8(1)...3 {
            guard let record = try? RaftRecord(type: type, bytes) else { continue }
            precondition(record.type == type && record.encoded() == bytes)
        }
    }

    @Sendable static func memory(_ bytes: [UInt8]) {
        guard let memory = try? RaftMemory(encoded: bytes) else { return }
        precondition(memory.encoded() == bytes)
    }

    static let seeds: [[UInt8]] =
        messages.map { $0.encoded() } + records.map { $0.encoded() } + [remembered.encoded()]

    static let node = RaftNodeID(7)
    static let tag = RaftTag(node: node, life: 3, number: 300, settled: 299)
    static let members = RaftMembership(
        voters: [RaftNodeID(1), RaftNodeID(2)], outgoing: [RaftNodeID(1)], learners: [RaftNodeID(5)])
    static let entries = [
        RaftEntry(term: 2, .start), RaftEntry(term: 2, .members(members)),
        RaftEntry(term: 200, .changes(tag, [1, 2, 3], answer: [4])),
    ]
    private static let position = RaftPosition(index: 1_000, term: 200)
    private static let image = RaftImageID(last: position, bytes: 10, checksum: 0xDEAD_BEEF)

    static let messages: [RaftMessage] = [
        .init(term: 1, .term), .init(term: 2, .takeOver),
        .init(term: 3, .ask(.init(last: position, isTrial: true, isWanted: false))),
        .init(term: 3, .vote(.init(isTrial: false, isGranted: true))),
        .init(term: 200, .append(.init(previous: position, commit: 999, round: 5, entries: entries))),
        .init(term: 200, .appended(.init(round: 5, outcome: .matches(1_003)))),
        .init(term: 200, .appended(.init(round: 5, outcome: .differs(previous: 1_000, meeting: position)))),
        .init(term: 200, .readAsked(.max)), .init(term: 200, .readAnswered(1, index: 1_003)),
        .init(term: 200, .committed(1_003)),
        .init(term: 200, .request(tag, Array("SET a b".utf8))),
        .init(term: 200, .piece(.init(image: image, offset: 4, round: 6, bytes: [1, 2, 3, 4, 5, 6]))),
        .init(term: 200, .pieceTaken(image, offset: 10)),
    ]

    static let records: [RaftRecord] = [
        .entry(index: 1_001, entries[2]), .begin(position, members), .promise(promise),
    ]

    static var promise: RaftPromise {
        var promise = RaftPromise()
        (promise.term, promise.vote, promise.life) = (200, node, 3)
        return promise
    }

    static var remembered: RaftMemory {
        var memory = RaftMemory()
        var sessions = RaftSessions()
        sessions.add(tag, answer: [9, 9])
        memory.promise = promise
        memory.image = RaftImage(last: position, members: members, sessions: sessions, state: [1, 2, 3])
        memory.entries = entries
        return memory
    }
}
