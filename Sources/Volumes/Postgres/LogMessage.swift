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
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 3,
            case .bytes(let identity) = parts[0], case .unsigned(let page) = parts[1],
            case .unsigned(let time) = parts[2], max(page, time) < 1 << 60,
            Int(page) % PostgresLog.pageBytes == 0
        else { throw .unexpected(field: "position in the log") }
        self.init(identity: identity, page: Int(page), snapshotTime: time)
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
            .array(pages.map { .bytes($0) }),
        ]).encoded()
    }
}

extension LogBatch {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 4,
            case .unsigned(let number) = parts[0], let outcome = Outcome(rawValue: number),
            case .bytes(let start) = parts[1], case .unsigned(let time) = parts[2], time < 1 << 60,
            case .array(let items) = parts[3]
        else { throw .unexpected(field: "batch of the log") }
        self.init(outcome: outcome, start: try LogPosition(canonical: start), time: time)
        for item in items {
            guard case .bytes(let page) = item, page.count == PostgresLog.pageBytes else {
                throw .unexpected(field: "page of the log")
            }
            pages.append(page)
        }
    }
}
