// The messages between the sidecar and its HTTP process. Each is a frame with one CBOR array.

import Identity
import Primitives
import SidecarProtocol
import Workloads

enum HTTPConnectionID: Hashable, Sendable {
    case flow(UInt64)
    /// A connection of the port proxy.
    case published(UInt64)
}

struct HTTPOrigin: Equatable {
    let id: HTTPConnectionID
    /// The number of the caller's grant.
    let grant: Int
    let source: Endpoint
}

/// From the sidecar to the process.
enum HTTPCommand: Equatable {
    /// Sets or replaces the grant with this number.
    case grant(Int, RequestGrant)
    /// The caller's socket and the program's socket are attached.
    case connect(HTTPOrigin)
    /// The connection has lost its authorization, so its buffered bytes are dropped.
    case abort(HTTPConnectionID)
    /// Requests all pending counts, followed by `synced`.
    case sync(measuresBacklog: Bool)
}

/// From the process to the sidecar, which doesn't trust it.
enum HTTPReport: Equatable {
    case started(version: UInt64, process: Int32)
    case failed(String)
    case counted(grant: Int, rule: String, RequestCounts)
    case refused(HTTPOrigin, request: String, RequestRefusal)
    /// A response has lost its rule, so the sidecar drops the bytes that it still holds.
    case revoked(HTTPConnectionID)
    case synced(backlog: UInt32)

    /// Raised with any change of these messages. After an upgrade, a restarted process may be newer than its sidecar.
    static let version: UInt64 = 1
}

// MARK: - Encoding

extension HTTPCommand {
    var frame: ChildChannel.Frame {
        switch self {
        case .grant(let number, let grant):
            .init(
                1,
                items: [
                    .unsigned(UInt64(number)), .text(grant.caller),
                    grant.rules.map { .texts($0.map(\.description)) } ?? .null,
                ])
        case .connect(let origin): .init(2, items: [origin.item])
        case .abort(let id): .init(3, items: [id.item])
        case .sync(let measuresBacklog): .init(4, items: [.bool(measuresBacklog)])
        }
    }

    init(_ frame: ChildChannel.Frame) throws(CBORError) {
        let fields: CBORFields = try frame.items()
        switch frame.kind {
        case 1:
            let rules: [RequestRule]? =
                fields[2] == .null ? nil : try fields.texts(2) { try RequestRule(parsing: $0) }
            self = try .grant(fields.integer(0), RequestGrant(caller: fields.text(1), rules: rules))
        case 2: self = try .connect(HTTPOrigin(fields.item(0)))
        case 3: self = try .abort(HTTPConnectionID(fields.item(0)))
        case 4: self = try .sync(measuresBacklog: fields.bool(0))
        default: throw fields.refusal()
        }
    }
}

extension HTTPReport {
    var frame: ChildChannel.Frame {
        switch self {
        case .started(let version, let process): .init(1, items: [.unsigned(version), .bitPattern(process)])
        case .failed(let reason): .init(2, items: [.text(reason)])
        case .counted(let grant, let rule, let counts):
            .init(
                3,
                items: [
                    .unsigned(UInt64(grant)), .text(rule), .array(counts.outcomes.map(CBOR.unsigned)),
                    .array(counts.buckets.map(CBOR.unsigned)), .unsigned(counts.microseconds),
                ])
        case .refused(let origin, let request, let refusal):
            .init(4, items: [origin.item, .text(request), .text(refusal.rawValue)])
        case .revoked(let id): .init(5, items: [id.item])
        case .synced(let backlog): .init(6, items: [.unsigned(UInt64(backlog))])
        }
    }

    init(_ frame: ChildChannel.Frame) throws(CBORError) {
        let fields: CBORFields = try frame.items()
        let maximum: Int = Limits.requestRuleBytesMaximum
        switch frame.kind {
        case 1: self = try .started(version: fields.unsigned(0), process: fields.bitPattern(1))
        case 2: self = try .failed(fields.text(0, maximum: maximum))
        case 3:
            let counts = try RequestCounts(
                outcomes: fields.list(2) { $0.asUnsigned }, buckets: fields.list(3) { $0.asUnsigned },
                microseconds: fields.unsigned(4))
            try fields.require(
                counts.outcomes.count == RequestOutcome.allCases.count
                    && counts.buckets.count == RequestCounts.bounds.count)
            self = try .counted(grant: fields.integer(0), rule: fields.text(1, maximum: maximum), counts)
        case 4:
            self = try .refused(
                HTTPOrigin(fields.item(0)), request: fields.text(1, maximum: maximum), fields.choice(2))
        case 5: self = try .revoked(HTTPConnectionID(fields.item(0)))
        case 6: self = try .synced(backlog: fields.integer(0))
        default: throw fields.refusal()
        }
    }
}

extension ChildChannel.Frame {
    fileprivate init(_ kind: UInt8, items: [CBOR]) { self.init(kind, [CBOR.array(items).encoded()]) }

    fileprivate func items() throws(CBORError) -> CBORFields {
        try CBORFields(array: CBOR(canonical: fields.first ?? []), of: "HTTP process message")
    }
}

extension HTTPConnectionID {
    fileprivate var item: CBOR {
        switch self {
        case .flow(let number): .array([.bool(false), .unsigned(number)])
        case .published(let number): .array([.bool(true), .unsigned(number)])
        }
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "connection", count: 2)
        self = try fields.bool(0) ? .published(fields.unsigned(1)) : .flow(fields.unsigned(1))
    }
}

extension HTTPOrigin {
    fileprivate var item: CBOR {
        .array([
            id.item, .unsigned(UInt64(grant)), .bytes(source.address.bytes), .unsigned(UInt64(source.port)),
        ])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "origin", count: 4)
        id = try HTTPConnectionID(fields.item(0))
        grant = try fields.integer(1)
        source = try Endpoint(fields.bytes(2) { IPAddress($0) }, fields.integer(3))
    }
}
