// The messages between `mesh volume-server` and its clients: launches, snapshots and the jobs that relay journals.
//
// A server keeps running through an upgrade, so the two sides may be of different releases. Each side ignores unknown fields.

import Primitives

package enum VolumeServerMessage: Equatable, Sendable {
    /// A launch uses these volumes of the server's project until the launch closes its connection.
    case attach(volumes: [String])
    /// The reply to `attach`. The packet carries descriptors of the server's mount namespace and user namespace.
    case attached
    case failed(what: String, fix: String)

    /// Makes the connection that of a snapshot. The server collects the volumes' changes until the connection closes.
    case observe(volumes: [String])
    case listLaunches(volumes: [String])
    /// The reply to `observe` and `listLaunches`: the process IDs of the launches that use any of the volumes through the server.
    case launches([Int32])
    case takeChanges
    /// The reply to `takeChanges`. More changes may remain if there are at least `rangesPerPage`. Nil if any byte may have changed.
    case changes([ChangedRange]?)
    /// Holds back all changes to the volumes until `thaw`, but no longer than the given time.
    case freeze(milliseconds: Int)
    /// The reply to `freeze`, with the journals of the volumes, which don't grow until the freeze ends.
    case frozen([JournalProgress])
    case thaw
    /// The reply to `thaw`, which says whether the freeze has lasted until now.
    case thawed(wasFrozen: Bool)
    /// Makes the connection carry the journal for a host's copy, and starts a session unless one can be resumed. After the reply
    /// `journals`, the client sends each `JournalAcknowledgement`, and the server sends the journal's bytes from the first one on.
    case openJournal(host: String, volumes: [String])
    case listJournals(volumes: [String])
    case journals([JournalProgress])

    package static let bytesMaximum: Int = 65_536
    package static let rangesPerPage: Int = 2_000

    package func encoded() -> [UInt8] {
        let fields: [CBOR] =
            switch self {
            case .attach(let volumes): [.unsigned(0), .texts(volumes)]
            case .attached: [.unsigned(1)]
            case .failed(let what, let fix): [.unsigned(2), .text(what), .text(fix)]
            case .observe(let volumes): [.unsigned(3), .texts(volumes)]
            case .launches(let launches):
                [.unsigned(4), .array(launches.map { .unsigned(UInt64(clamping: $0)) })]
            case .takeChanges: [.unsigned(5)]
            case .changes(let ranges): [.unsigned(6), ranges.map { .array($0.map(\.item)) } ?? .null]
            case .freeze(let milliseconds): [.unsigned(7), .unsigned(UInt64(clamping: milliseconds))]
            case .frozen(let journals): [.unsigned(8), .array(journals.map(\.item))]
            case .thaw: [.unsigned(9)]
            case .thawed(let wasFrozen): [.unsigned(10), .bool(wasFrozen)]
            case .listLaunches(let volumes): [.unsigned(11), .texts(volumes)]
            case .openJournal(let host, let volumes): [.unsigned(12), .texts(volumes), .text(host)]
            case .listJournals(let volumes): [.unsigned(13), .texts(volumes)]
            case .journals(let journals): [.unsigned(14), .array(journals.map(\.item))]
            }
        return CBOR.array(fields).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, maximum: VolumeServerMessage.bytesMaximum)
        switch kind {
        case 0, 3, 11, 12, 13:
            let volumes: [String] = try fields.texts(0)
            try fields.require(volumes.allSatisfy { (1...255).contains($0.utf8.count) }, "volume")
            self =
                switch kind {
                case 0: .attach(volumes: volumes)
                case 3: .observe(volumes: volumes)
                case 11: .listLaunches(volumes: volumes)
                case 12: .openJournal(host: try fields.text(1), volumes: volumes)
                default: .listJournals(volumes: volumes)
                }
        case 1: self = .attached
        case 2: self = .failed(what: try fields.text(0), fix: try fields.text(1))
        case 4:
            self = .launches(try fields.list(0) { $0.asUnsigned.flatMap(Int32.init(exactly:)) })
        case 5: self = .takeChanges
        case 6: self = .changes(fields[0] == .null ? nil : try fields.array(0).map(ChangedRange.init))
        case 7: self = .freeze(milliseconds: Int(try fields.unsigned(0, below: 1 << 31)))
        case 8: self = .frozen(try fields.optionalArray(0).map(JournalProgress.init))
        case 9: self = .thaw
        case 10: self = .thawed(wasFrozen: try fields.bool(0))
        case 14: self = .journals(try fields.array(0).map(JournalProgress.init))
        default: throw fields.invalidFieldError("kind")
        }
    }
}

extension ChangedRange {
    package var item: CBOR {
        .array([inode, UInt64(bytes.lowerBound), UInt64(bytes.upperBound)].map(CBOR.unsigned))
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "range")
        let (start, end) = (try fields.unsigned(1, below: 1 << 63), try fields.unsigned(2, below: 1 << 63))
        try fields.require(start <= end)
        self.init(inode: try fields.unsigned(0), bytes: Int(start)..<Int(end))
    }
}
