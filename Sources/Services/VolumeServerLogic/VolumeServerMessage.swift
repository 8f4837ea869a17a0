// The messages between `mesh volume-server` and its clients: launches and snapshots.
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
    /// The reply to `observe`, with the process IDs of the launches that use any of the volumes through the server.
    case observing(launches: [Int32])
    case takeChanges
    /// The reply to `takeChanges`. More changes may remain if there are at least `rangesPerPage`. Nil if any byte may have changed.
    case changes([ChangedRange]?)
    /// Holds back all changes to the volumes until `thaw`, but no longer than the given time.
    case freeze(milliseconds: Int)
    case frozen
    case thaw
    /// The reply to `thaw`, which says whether the freeze has lasted until now.
    case thawed(wasFrozen: Bool)

    package static let bytesMaximum: Int = 65_536
    package static let rangesPerPage: Int = 2_000

    package func encoded() -> [UInt8] {
        let fields: [CBOR] =
            switch self {
            case .attach(let volumes): [.unsigned(0), .texts(volumes)]
            case .attached: [.unsigned(1)]
            case .failed(let what, let fix): [.unsigned(2), .text(what), .text(fix)]
            case .observe(let volumes): [.unsigned(3), .texts(volumes)]
            case .observing(let launches):
                [.unsigned(4), .array(launches.map { .unsigned(UInt64(clamping: $0)) })]
            case .takeChanges: [.unsigned(5)]
            case .changes(let ranges): [.unsigned(6), ranges.map { .array($0.map(\.item)) } ?? .null]
            case .freeze(let milliseconds): [.unsigned(7), .unsigned(UInt64(clamping: milliseconds))]
            case .frozen: [.unsigned(8)]
            case .thaw: [.unsigned(9)]
            case .thawed(let wasFrozen): [.unsigned(10), .bool(wasFrozen)]
            }
        return CBOR.array(fields).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, maximum: VolumeServerMessage.bytesMaximum)
        switch kind {
        case 0, 3:
            let volumes: [String] = try fields.texts(0)
            try fields.require(volumes.allSatisfy { (1...255).contains($0.utf8.count) }, "volume")
            self = kind == 0 ? .attach(volumes: volumes) : .observe(volumes: volumes)
        case 1: self = .attached
        case 2: self = .failed(what: try fields.text(0), fix: try fields.text(1))
        case 4:
            self = .observing(launches: try fields.list(0) { $0.asUnsigned.flatMap(Int32.init(exactly:)) })
        case 5: self = .takeChanges
        case 6: self = .changes(fields[0] == .null ? nil : try fields.array(0).map(ChangedRange.init))
        case 7: self = .freeze(milliseconds: Int(try fields.unsigned(0, below: 1 << 31)))
        case 8: self = .frozen
        case 9: self = .thaw
        case 10: self = .thawed(wasFrozen: try fields.bool(0))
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

/// The files of one project's volume server.
package struct VolumeServerPaths: Sendable {
    /// The hidden subcommand of `mesh` that runs the server. Its arguments are the directory of all volumes, and the project.
    package static let subcommand: String = "volume-server"

    package let volumesDirectory: String
    package let project: String

    package init(volumesDirectory: String, project: String) {
        self.volumesDirectory = volumesDirectory
        self.project = project
    }

    /// The directory that contains the project's volumes. The server mounts over it in a private mount namespace.
    package var servedDirectory: String { "\(volumesDirectory)/\(project)" }
    /// The directory of all servers' sockets and logs. It isn't in the runtime directory, which may be deleted while a server runs.
    package var serversDirectory: String { volumesDirectory + "/.servers" }
    package var socket: String { "\(serversDirectory)/\(project)" }
    /// The file that the running server has locked.
    package var lock: String { socket + ".lock" }
    package var log: String { socket + ".log" }
}
