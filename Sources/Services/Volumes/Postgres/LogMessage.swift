// The messages that stream PostgreSQL's write-ahead log to a copy of its volume on another host. That host sends its position in
// the log, and the volume's home host responds with a batch of pages.

import Primitives

/// The position of the last log page that a copy has.
struct PostgresLogPosition: Equatable {
    /// Identifies one run of the PostgreSQL server (`PostgresControlData.identity`). Empty if the files in the volume's copy
    /// don't show a running server.
    var identity: [UInt8] = []
    var page = 0
    /// The time of the copy's snapshot, in milliseconds since 1970.
    var snapshotTime: UInt64 = 0

    func encoded() -> [UInt8] {
        CBOR.array([.bytes(identity), .unsigned(UInt64(page)), .unsigned(snapshotTime)]).encoded()
    }
}

extension PostgresLogPosition {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "position in the log")
        identity = try fields.bytes(0)
        page = Int(try fields.unsigned(1, below: 1 << 60))
        snapshotTime = try fields.unsigned(2, below: 1 << 60)
        try fields.require(page % PostgresLog.pageBytes == 0)
    }
}

struct PostgresWALPageBatch: Equatable {
    static let pagesMaximum = 512
    static let bytesMaximum = pagesMaximum * (PostgresLog.pageBytes + 8) + 1_024

    enum CatchUpStatus: UInt64 {
        /// The log pages in this batch contain everything that PostgreSQL committed before the batch's `time`.
        case complete
        /// More pages may remain to be sent.
        case partial
        /// The available log doesn't continue from the copy's position, because a segment was removed or the server was restarted.
        case gap
        /// The write-ahead log alone can't update the volume's copy. For example, no PostgreSQL server is running, or files
        /// outside its data directory have changed.
        case unusable
    }

    var outcome: CatchUpStatus
    /// The position in the write-ahead log at which this batch starts, as requested by the host that stores the volume's copy.
    var start = PostgresLogPosition()
    /// The time at which the batch was read, in milliseconds since 1970.
    var time: UInt64 = 0
    var pages: [[UInt8]] = []

    func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(outcome.rawValue), .bytes(start.encoded()), .unsigned(time),
            .byteStrings(pages),
        ]).encoded()
    }
}

extension PostgresWALPageBatch {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "batch of the log", atLeast: 4)
        outcome = try fields.enumCase(0)
        start = try PostgresLogPosition(canonical: fields.bytes(1))
        time = try fields.unsigned(2, below: 1 << 60)
        pages = try fields.array(3).map { $0.asBytes ?? [] }
        try fields.require(pages.allSatisfy { $0.count == PostgresLog.pageBytes }, "page of the log")
    }
}
