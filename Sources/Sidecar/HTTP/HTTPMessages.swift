// The messages between the sidecar and its HTTP process. Each is a frame with one CBOR array.

import Identity
import Primitives
import SidecarProtocol
import Workloads

enum HTTPConnectionID: Hashable, Sendable {
    case flow(UInt64)
    /// An outside client's connection to a published port, accepted by the port proxy.
    case published(UInt64)
}

struct HTTPConnectionOrigin: Equatable {
    let id: HTTPConnectionID
    /// The index of the `HTTPRequestPermissions` that holds the request rules for this client.
    let grant: Int
    let source: Endpoint
}

/// A command from the sidecar to its HTTP process.
enum HTTPProcessCommand: Equatable {
    /// Sets or replaces the rules that say which HTTP requests one client may send to one port. Other messages refer to these
    /// rules by the `Int`.
    case grant(Int, HTTPRequestPermissions)
    /// Starts inspecting a connection to the program's HTTP port, given the streams to the client and the program.
    case inspect(HTTPConnectionOrigin, caller: UInt32, program: UInt32)
    /// Sets, replaces or removes the load-balancing route with this number.
    case route(Int, RequestRoutingTable?)
    /// Starts load-balancing the requests of a connection to a callee's HTTP port. The `UInt32` is the ID of the stream that
    /// carries the connection.
    case balance(UInt32, route: Int)
    /// Tells the HTTP process which instance of the called workload a newly opened stream leads to. The values are the stream's
    /// ID and the connection to that instance.
    case opened(UInt32, LinkID)
    /// Asks the HTTP process to report all pending counters, and then to send a `synced` report.
    case sync(measuresBacklog: Bool)
}

/// A report from the HTTP process to the sidecar, which treats it as untrusted input.
enum HTTPProcessToSidecarMessage: Equatable {
    case started(version: UInt64, process: Int32)
    case failed(String)
    case counted(grant: Int, rule: String, RequestCounts)
    case refused(HTTPConnectionOrigin, request: String, RequestRefusalReason, isEnforced: Bool)
    /// A response is no longer authorized, so the sidecar must drop any of its data that is still buffered.
    case revoked(HTTPConnectionID)
    case synced(backlog: UInt32)
    /// Asks the sidecar to open a new upstream (a connection to a callee instance) for the load-balanced `connection`. The first
    /// value is the ID of the stream that will carry the upstream.
    case open(UInt32, connection: UInt32, preferred: LinkID?)
    /// A load-balanced connection needs no more upstream connections.
    case released(UInt32)
    case summary(InstanceRequestStatistics, route: Int)
    /// The number of retries since the previous `retried` report.
    case retried(UInt64)
    /// A request has timed out while queued in the HTTP process. `connection` is set if this sidecar is on the request's client
    /// side, and nil if it is on the server side.
    case expired(connection: UInt32?, request: String, reason: String)

    /// The protocol version, which must be incremented whenever these messages change. After an upgrade, a restarted HTTP process
    /// may be newer than its sidecar.
    static let version: UInt64 = 3
}

// MARK: - Encoding

extension HTTPProcessCommand {
    var encoded: [UInt8] {
        let items: [CBOR] =
            switch self {
            case .grant(let number, let grant):
                [.unsignedInteger(1), .unsignedInteger(number), .bytes(grant.item.encoded())]
            case .inspect(let origin, let caller, let program):
                [.unsignedInteger(2), origin.item, .unsignedInteger(caller), .unsignedInteger(program)]
            case .sync(let measuresBacklog): [.unsignedInteger(3), .bool(measuresBacklog)]
            case .route(let number, let route):
                [.unsignedInteger(4), .unsignedInteger(number), route?.item ?? .null]
            case .balance(let stream, let route):
                [.unsignedInteger(5), .unsignedInteger(stream), .unsignedInteger(route)]
            case .opened(let stream, let link):
                [.unsignedInteger(6), .unsignedInteger(stream), .unsignedInteger(link.number)]
            }
        return CBOR.array(items).encoded()
    }

    init(_ bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "HTTP command")
        switch kind {
        case 1: self = try .grant(fields.integer(0), HTTPRequestPermissions(CBOR(canonical: fields.bytes(1))))
        case 2:
            self = try .inspect(
                HTTPConnectionOrigin(fields.item(0)), caller: fields.integer(1), program: fields.integer(2))
        case 3: self = try .sync(measuresBacklog: fields.bool(0))
        case 4: self = try .route(fields.integer(0), fields.optionalValue(1, as: RequestRoutingTable.init))
        case 5: self = try .balance(fields.integer(0), route: fields.integer(1))
        case 6: self = try .opened(fields.integer(0), LinkID(number: fields.unsigned(1)))
        default: throw fields.invalidFieldError()
        }
    }
}

extension HTTPProcessToSidecarMessage {
    var encoded: [UInt8] {
        let items: [CBOR] =
            switch self {
            case .started(let version, let process):
                [.unsignedInteger(1), .unsigned(version), .unsignedBitPattern(of: process)]
            case .failed(let reason): [.unsignedInteger(2), .text(reason)]
            case .counted(let grant, let rule, let counts):
                [
                    .unsignedInteger(3), .unsignedInteger(grant), .text(rule),
                    .array(counts.outcomes.map(CBOR.unsigned)),
                    .array(counts.buckets.map(CBOR.unsigned)), .unsigned(counts.microseconds),
                ]
            case .refused(let origin, let request, let refusal, let isEnforced):
                [.unsignedInteger(4), origin.item, .text(request), .text(refusal.rule), .bool(isEnforced)]
            case .revoked(let id): [.unsignedInteger(5), id.item]
            case .synced(let backlog): [.unsignedInteger(6), .unsignedInteger(backlog)]
            case .open(let stream, let connection, let preferred):
                [
                    .unsignedInteger(7), .unsignedInteger(stream), .unsignedInteger(connection),
                    preferred.map { .unsigned($0.number) } ?? .null,
                ]
            case .summary(let summary, let route):
                [.unsignedInteger(8), summary.item, .unsignedInteger(route)]
            case .retried(let count): [.unsignedInteger(9), .unsigned(count)]
            case .released(let connection): [.unsignedInteger(10), .unsignedInteger(connection)]
            case .expired(let connection, let request, let reason):
                [
                    .unsignedInteger(11), connection.map { .unsignedInteger($0) } ?? .null, .text(request),
                    .text(reason),
                ]
            }
        return CBOR.array(items).encoded()
    }

    init(_ bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "HTTP report")
        let maximum: Int = Limits.requestRuleBytesMaximum
        switch kind {
        case 1: self = try .started(version: fields.unsigned(0), process: fields.int32FromBitPattern(1))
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
                HTTPConnectionOrigin(fields.item(0)), request: fields.text(1, maximum: maximum),
                RequestRefusalReason(rule: fields.text(2, maximum: maximum)), isEnforced: fields.bool(3))
        case 5: self = try .revoked(HTTPConnectionID(fields.item(0)))
        case 6: self = try .synced(backlog: fields.integer(0))
        case 7:
            self = try .open(
                fields.integer(0), connection: fields.integer(1),
                preferred: fields[2]?.asUnsigned.map(LinkID.init))
        case 8: self = try .summary(InstanceRequestStatistics(fields.item(0)), route: fields.integer(1))
        case 9: self = try .retried(fields.unsigned(0))
        case 10: self = try .released(fields.integer(0))
        case 11:
            self = try .expired(
                connection: fields[0] == .null ? nil : fields.integer(0),
                request: fields.text(1, maximum: maximum),
                reason: fields.text(2, maximum: maximum))
        default: throw fields.invalidFieldError()
        }
    }
}

extension CBOR {
    fileprivate static func unsignedInteger(_ value: some BinaryInteger) -> CBOR { .unsigned(UInt64(value)) }
}

extension HTTPRequestPermissions {
    fileprivate var item: CBOR {
        .array([
            .text(caller), rules.map { .texts($0.map(\.description)) } ?? .null,
            .array(
                restrictions.map {
                    .array([.bool($0.isEnforced), .array($0.denied.map(\.item)), $0.allowed?.item ?? .null])
                }),
            outsideRules.map { .texts($0.map(\.description)) } ?? .null,
        ])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "grant", count: 4)
        let rules: [RequestRule]? =
            fields[1] == .null ? nil : try fields.texts(1) { try RequestRule(parsing: $0) }
        let restrictions: [RequestRestriction] = try fields.list(2) { item in
            let row = try CBORFields(array: item, count: 3)
            return try RequestRestriction(
                isEnforced: row.bool(0), denied: row.array(1).map(RequestRestriction.Rule.init),
                allowed: row.optionalValue(2, as: RequestRestriction.Rule.init))
        }
        let outsideRules: [RequestRule]? =
            fields[3] == .null ? nil : try fields.texts(3) { try RequestRule(parsing: $0) }
        try self.init(
            caller: fields.text(0), rules: rules, outsideRules: outsideRules, restrictions: restrictions)
    }
}

extension RequestRestriction.Rule {
    fileprivate var item: CBOR { .array([.text(name), .texts(requests.map(\.description))]) }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "rule", count: 2)
        try self.init(name: fields.text(0), requests: fields.texts(1) { try RequestRule(parsing: $0) })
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

extension HTTPConnectionOrigin {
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
