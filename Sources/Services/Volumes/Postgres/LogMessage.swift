// The messages by which PostgreSQL's log reaches a copy. The holder names a position, and the home answers with a batch.

import Primitives

/// The last page that a copy has.
struct LogPosition: Equatable {
    /// See `PostgresControl`; empty where the copy shows no running server.
    var identity: [UInt8] = []
    var page = 0
    /// The moment of the copy's snapshot, in milliseconds since 1970.
    var snapshotTime: UInt64 = 0

    func encoded() -> [UInt8] {
        CBOR.array([.bytes(identity), .unsigned(UInt64(page)), .unsigned(snapshotTime)]).encoded()
    }
}

extension LogPosition {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "position in the log")
        identity = try fields.bytes(0)
        page = Int(try fields.unsigned(1, below: 1 << 60))
        snapshotTime = try fields.unsigned(2, below: 1 << 60)
        try fields.require(page % PostgresLog.pageBytes == 0)
    }
}

struct LogBatch: Equatable {
    static let pagesMaximum = 512
    static let bytesMaximum = pagesMaximum * (PostgresLog.pageBytes + 8) + 1_024

    enum Outcome: UInt64 {
        /// The pages hold all that was committed before `time`.
        case complete
        /// Further pages wait.
        case partial
        /// The log doesn't continue the copy: a segment is gone, or the server was started again.
        case gap
        /// The log can't stand for the volumes now: no server runs, or files beside the cluster have changed.
        case unusable
    }

    var outcome: Outcome
    /// The position that it answers.
    var start = LogPosition()
    /// In milliseconds since 1970.
    var time: UInt64 = 0
    var pages: [[UInt8]] = []

    func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(outcome.rawValue), .bytes(start.encoded()), .unsigned(time),
            .byteStrings(pages),
        ]).encoded()
    }
}

extension LogBatch {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "batch of the log", atLeast: 4)
        outcome = try fields.choice(0)
        start = try LogPosition(canonical: fields.bytes(1))
        time = try fields.unsigned(2, below: 1 << 60)
        pages = try fields.array(3).map { $0.asBytes ?? [] }
        try fields.require(pages.allSatisfy { $0.count == PostgresLog.pageBytes }, "page of the log")
    }
}
