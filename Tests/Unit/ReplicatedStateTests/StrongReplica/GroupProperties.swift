// Properties that must hold of the parsers of a strong state's replicas, on every input.

import Primitives
import SeededInput

@testable import ReplicatedState

enum GroupProperties {
    static let all: [Mutations.Property] = [
        ("group-request", request), ("group-answers", answers), ("group-changes", changes),
        ("group-greeting", hello), ("group-pieces", pieces),
    ]

    /// A parsed value encodes to the same bytes.
    @Sendable static func request(_ bytes: [UInt8]) {
        guard let request = try? ForwardedCallsRequest(encoded: bytes) else { return }
        precondition(request.encoded() == bytes)
    }

    @Sendable static func answers(_ bytes: [UInt8]) {
        guard let answers = try? ForwardedCallsRequest.decodeAnswers(bytes) else { return }
        precondition(ForwardedCallsRequest.encodeLeaderReplies(answers) == bytes)
    }

    @Sendable static func changes(_ bytes: [UInt8]) {
        guard let changes = try? TimedMutationBatch(encoded: bytes) else { return }
        precondition(changes.encoded() == bytes)
    }

    /// Later versions may add to it, so that only what it says has to come back.
    @Sendable static func hello(_ bytes: [UInt8]) {
        guard let hello = try? RaftHelloMessage(encoded: bytes) else { return }
        precondition((try? RaftHelloMessage(encoded: hello.encoded())) == hello)
    }

    /// Pieces with a length before each. No message is put together of any that don't follow each other.
    @Sendable static func pieces(_ bytes: [UInt8]) {
        var arrival = LargeMessageReceiver()
        var rest = bytes[...]
        var expected: (next: UInt64, bytes: [UInt8])?
        while let count = rest.first.map(Int.init), rest.count > count {
            let piece = Array(rest.dropFirst().prefix(count))
            rest = rest.dropFirst(count + 1)
            let outcome = arrival.receivePiece(piece)
            _ = arrival.takeAcknowledgement()
            guard piece.count >= 10 else { continue }
            let position = piece[2..<10].reduce(0) { $0 << 8 | UInt64($1) }
            if piece[1] & 2 != 0 { expected = (position, []) }
            if expected?.next != position { expected = nil }
            expected?.next = position &+ UInt64(piece.count - 10)
            expected?.bytes += piece[10...]
            let isEnd = piece[1] & 1 == 0
            if case .complete(let message) = outcome {
                precondition(isEnd && message == expected?.bytes)
            } else {
                precondition(!isEnd || expected == nil)
            }
            if isEnd { expected = nil }
        }
    }

    /// A message of two pieces, one that lacks its end, and one of a single piece.
    private static var lane: [UInt8] {
        var out: [UInt8] = []
        for (flags, position, text) in [(3, 0, "ab"), (0, 2, "c"), (3, 3, "de"), (2, 9, "f")] {
            var piece = [StrongReplica.MessageKind.piece, UInt8(flags)]
            piece.appendBigEndian(UInt64(position))
            piece += Array(text.utf8)
            out += [UInt8(piece.count)] + piece
        }
        return out
    }

    static let seeds: [[UInt8]] = [
        lane,
        ForwardedCallsRequest(seen: 300, calls: [plain, transaction]).encoded(),
        ForwardedCallsRequest(seen: 0, calls: []).encoded(),
        ForwardedCallsRequest.encodeLeaderReplies([done, waiting]),
        TimedMutationBatch(time: WallTime(milliseconds: -5), mutations: mutations).encoded(),
        RaftHelloMessage(group: 9, node: RaftNodeID(7), incarnation: 300, known: 2, isGuest: true).encoded(),
        RaftHelloMessage(group: 9, node: RaftNodeID(8), incarnation: 1, isWitness: true).encoded(),
    ]

    private static let plain = ForwardedCalls(
        version: 2, database: 0,
        calls: [.init(words: ["SET", "a", "b"]), .init(words: ["BLPOP", "l", "0"])])

    private static var transaction: ForwardedCalls {
        var call = ForwardedCalls.Call(words: ["watched"])
        call.transaction = [["INCR", "a"], ["GET", "a"]]
        call.isDisturbed = true
        return ForwardedCalls(version: 3, database: 7, calls: [call])
    }

    private static let done = ForwardedCallsReply(
        database: 0, replies: [Array("+OK\r\n".utf8), Array(":1\r\n".utf8)])

    private static var waiting: ForwardedCallsReply {
        var answer = ForwardedCallsReply(database: 2, replies: [])
        answer.waiting = .init(keys: ["l", "m"], kind: .list, timeout: 300)
        return answer
    }

    static let mutations: [Mutation] = [
        .deleteAll, .setString("a", "1"), .editString("a", "12"), .addToString("a", -300),
        .setExpiry("a", nil),
        .setExpiry("a", WallTime(milliseconds: 1_800_000_000_000)), .expire("a"), .delete("b"),
        .setField("h", field: "f", "v"), .addToField("h", field: "f", 2), .removeField("h", field: "f"),
        .addMember("s", "m"), .removeMember("s", "m"), .setScore("z", member: "m", 2.5),
        .addToScore("z", member: "m", -0.0), .removeScored("z", member: "m"),
        .setEntry("x", id: EntryID.greatest.bytes, StreamEntryCoding.encodeFields(["f", "v"])),
        .removeEntry("x", id: EntryID.greatest.bytes), .insertElements("l", index: 0, ["a", "b"]),
        .setElement("l", index: 1, "c"), .removeElements("l", index: 0, count: 2),
    ]
}
