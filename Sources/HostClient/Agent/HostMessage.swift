// What hosts say to each other over a `HostLink`. A request about a volume means all that share a service with it.

import HostSupport
import Placement
import Primitives

package enum HostMessage: Equatable {
    /// A home has a new snapshot, whose index has this hash. The answer is `done` or `more`; then the index follows, `blocks`
    /// asks for some of its blocks, and each of them is a message of its own.
    case offer(VolumeRecord, digest: [UInt8], processor: String)
    /// To a home: renew the copies, or that on one host alone. `isLast`: the service has stopped, and moves there.
    case renew(volume: String, to: String, isLast: Bool)
    /// To a future home: get what the service needs besides its data.
    case prepare(volume: String)
    /// To a future home: the copy of this moment, or a later one, becomes the volume. `isLoss`: the home is lost.
    case adopt(volume: String, time: UInt64, isLoss: Bool = false)
    /// To a home, before the stop of a move: signed orders that start the service again, should the last pass fail.
    case hold(volume: String, orders: [[UInt8]])
    case drop(volume: String)
    /// A home begins to send PostgreSQL's log: each `LogPosition` in `bytes` is answered by a `LogBatch`.
    case log(volume: String)
    /// Asks for the key of a service's backups, which comes as `bytes`.
    case key(volume: String)
    /// Opens a `HeldRepository`. After `done`, the head and body of each request follow, and `bytes` answers them.
    case repository(volume: String, keyID: String)
    /// A `SiteExchange.Message`, which `bytes` answers with another.
    case sites([UInt8])
    /// A `HostQuery`. Its answers come as `bytes`, until `done`.
    case query([UInt8])

    case done
    case more
    /// For each file that has some: its node, then the numbers of its blocks.
    case blocks([[UInt64]])
    /// These hosts have the snapshot of this moment.
    case renewed(hosts: [String], time: UInt64, pauseMilliseconds: UInt64)
    case refused(what: String, fix: String)
    case bytes([UInt8])

    package static let unexpected = Complaint(
        "its message can't be read", fix: "install the same mesh on all hosts")

    package func encoded() -> [UInt8] {
        let parts: [CBOR] =
            switch self {
            case .offer(let record, let digest, let processor):
                [.unsigned(1), record.item, .bytes(digest), .text(processor)]
            case .renew(let volume, let host, let isLast):
                [.unsigned(2), .text(volume), .text(host), .bool(isLast)]
            case .prepare(let volume): [.unsigned(3), .text(volume)]
            case .adopt(let volume, let time, let isLoss):
                [.unsigned(4), .text(volume), .unsigned(time), .bool(isLoss)]
            case .hold(let volume, let orders):
                [.unsigned(80), .text(volume), .array(orders.map { .bytes($0) })]
            case .drop(let volume): [.unsigned(5), .text(volume)]
            case .log(let volume): [.unsigned(60), .text(volume)]
            case .bytes(let bytes): [.unsigned(61), .bytes(bytes)]
            case .key(let volume): [.unsigned(62), .text(volume)]
            case .repository(let volume, let id): [.unsigned(63), .text(volume), .text(id)]
            case .sites(let bytes): [.unsigned(125), .bytes(bytes)]
            case .query(let bytes): [.unsigned(90), .bytes(bytes)]
            case .done: [.unsigned(20)]
            case .more: [.unsigned(21)]
            case .blocks(let files): [.unsigned(22), .array(files.map { .array($0.map { .unsigned($0) }) })]
            case .renewed(let hosts, let time, let pause):
                [.unsigned(23), .array(hosts.map { .text($0) }), .unsigned(time), .unsigned(pause)]
            case .refused(let what, let fix): [.unsigned(24), .text(what), .text(fix)]
            }
        return CBOR.array(parts).encoded()
    }

    /// Later versions may add parts at the end.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        guard case .array(let given) = try CBOR(canonical: bytes) else { throw .unexpected(field: "message") }
        let parts = given + [CBOR](repeating: .null, count: 4)
        switch (parts[0], parts[1], parts[2], parts[3]) {
        case (.unsigned(1), let record, .bytes(let digest), .text(let processor)):
            self = .offer(try VolumeRecord(record), digest: digest, processor: processor)
        case (.unsigned(2), .text(let volume), .text(let host), .bool(let isLast)):
            self = .renew(volume: volume, to: host, isLast: isLast)
        case (.unsigned(3), .text(let volume), _, _): self = .prepare(volume: volume)
        case (.unsigned(4), .text(let volume), .unsigned(let time), let isLoss):
            self = .adopt(volume: volume, time: time, isLoss: isLoss == .bool(true))
        case (.unsigned(80), .text(let volume), .array(let orders), _):
            self = .hold(
                volume: volume,
                orders: orders.compactMap { if case .bytes(let one) = $0 { one } else { nil } })
        case (.unsigned(5), .text(let volume), _, _): self = .drop(volume: volume)
        case (.unsigned(60), .text(let volume), _, _): self = .log(volume: volume)
        case (.unsigned(61), .bytes(let bytes), _, _): self = .bytes(bytes)
        case (.unsigned(62), .text(let volume), _, _): self = .key(volume: volume)
        case (.unsigned(63), .text(let volume), .text(let id), _):
            self = .repository(volume: volume, keyID: id)
        case (.unsigned(125), .bytes(let bytes), _, _): self = .sites(bytes)
        case (.unsigned(90), .bytes(let bytes), _, _): self = .query(bytes)
        case (.unsigned(20), _, _, _): self = .done
        case (.unsigned(21), _, _, _): self = .more
        case (.unsigned(22), .array(let files), _, _): self = .blocks(try files.map(HostMessage.numbers))
        case (.unsigned(23), let hosts, .unsigned(let time), .unsigned(let pause)):
            self = .renewed(hosts: try VolumeRecord.texts(hosts), time: time, pauseMilliseconds: pause)
        case (.unsigned(24), .text(let what), .text(let fix), _): self = .refused(what: what, fix: fix)
        default: throw .unexpected(field: "message")
        }
    }

    private static func numbers(_ item: CBOR) throws(CBORError) -> [UInt64] {
        guard case .array(let items) = item, !items.isEmpty else { throw .unexpected(field: "blocks") }
        return try items.map { (item) throws(CBORError) in
            guard case .unsigned(let number) = item else { throw .unexpected(field: "block") }
            return number
        }
    }

    package static let bytesMaximum = 256 << 20
}
