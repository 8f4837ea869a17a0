// The messages about a link: between the nodes of two pools, between the nodes of one pool, and between a node and its sidecars.
//
// Theory of operation
//
//   Everything that one pool knows of another is a document that proves itself, by a signature or by a hash in the local policy. All
//   three kinds of connection therefore use one exchange:
//
//       offer(IDs) ──▶ request(the unknown IDs) ──▶ part, part, …
//
//   The announcements and tombstones of subscribed services are sent as documents too, but without an offer.

import Identity
import Primitives
import Workloads

package struct PoolDocument: Hashable, Sendable {
    package enum Kind: UInt64, CaseIterable, Sendable {
        /// A `PoolAnchor`, for the hosts of the local pool.
        case anchor = 1
        /// The anchor's trust bundle alone, for sidecars.
        case bundle = 2
        /// A `ManagerChangeStatement` of the other pool.
        case statement = 3
        case policy = 4
        /// States that the other pool has offered a policy that is too large, while this pool held the given epoch.
        case oversizedPolicy = 5
        /// A host's announcement, as a `CertifiedMessage`.
        case host = 6
        /// A `ManagerChangeStatement` of the local pool, which its hosts keep for the other pool.
        case ownStatement = 7
        /// An instance's announcement or tombstone, as a `CertifiedMessage`.
        case instance = 8
        case tombstone = 9

        package var bytesMaximum: Int {
            switch self {
            case .anchor: 2 * Limits.trustBundleBytesMaximum + 1_024
            case .bundle: Limits.trustBundleBytesMaximum
            case .statement, .ownStatement: Limits.managerStatementBytesMaximum
            case .policy: Limits.poolPolicyBytesMaximum
            case .oversizedPolicy: 9
            case .host, .instance, .tombstone:
                2 * Limits.certificateBytesMaximum + Limits.announcementBytesMaximum + 32
            }
        }
    }

    package let kind: Kind
    package let bytes: [UInt8]

    package init(_ kind: Kind, _ bytes: [UInt8]) {
        self.kind = kind
        self.bytes = bytes
    }

    /// The messages that carry the document. Of a document that is too large, only the first part is sent, which shows its size.
    package var parts: [PoolMessage.Body] {
        let end: Int = bytes.count > kind.bytesMaximum ? 1 : bytes.count
        return stride(from: 0, to: end, by: Limits.poolPartBytesMaximum).map { offset in
            .part(
                kind, total: bytes.count, offset: offset,
                Array(bytes[offset...].prefix(Limits.poolPartBytesMaximum)))
        }
    }
}

/// A document with the ID under which it is offered.
package struct OfferedPoolDocument: Hashable, Sendable {
    package let id: UInt64
    package let document: PoolDocument

    /// - Parameter identity: the bytes that distinguish the document from others. Two documents with the same identity are equivalent.
    package init(_ kind: PoolDocument.Kind, _ bytes: [UInt8], identity: [UInt8]) {
        id = identity.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
        document = PoolDocument(kind, bytes)
    }

    package init(_ policy: SignedPolicy) { self.init(.policy, policy.encoded, identity: policy.head.hash) }
}

package struct PoolMessage: Hashable, Sendable {
    package enum Body: Hashable, Sendable {
        /// Asks for an offer of all documents. A sidecar also gets a new offer after each change.
        case follow
        case offer([UInt64])
        case request([UInt64])
        case part(PoolDocument.Kind, total: Int, offset: Int, [UInt8])
        /// To a sidecar: the requested document has been replaced. To a host of the local pool: a request has been answered.
        case missing
        /// Asks for the announcements and tombstones of a service of the other pool.
        case subscribe(WorkloadName)
        case unsubscribe(WorkloadName)
        /// To the other pool: the policy of the receiver's pool that the sender enforces.
        case holds(PoolPolicyReceipt)
        /// To a host of the local pool.
        case contact(PoolContact)
        /// To a sidecar: the connected hosts of the other pool, which may relay its calls.
        case detours([Endpoint])
        case unknown(kind: UInt64)
    }

    /// The kind of the `NodeMessage` or `ClientMessage` that carries this message.
    static let kind: UInt64 = 120

    package let link: PoolLinkID
    package let body: Body

    package init(_ link: PoolLinkID, _ body: Body) {
        self.link = link
        self.body = body
    }

    /// Returns the offers of these documents, in as many messages as they need.
    package static func offers(of documents: [OfferedPoolDocument]) -> [Body] {
        stride(from: 0, to: documents.count, by: Limits.poolOffersInMessage).map {
            .offer(documents[$0...].prefix(Limits.poolOffersInMessage).map(\.id))
        }
    }

    var items: [CBOR] {
        let rest: [CBOR] =
            switch body {
            case .follow: [.unsigned(1)]
            case .offer(let ids): [.unsigned(2), .array(ids.map(CBOR.unsigned))]
            case .request(let ids): [.unsigned(3), .array(ids.map(CBOR.unsigned))]
            case .part(let kind, let total, let offset, let bytes):
                [
                    .unsigned(4), .unsigned(kind.rawValue), .unsigned(UInt64(total)),
                    .unsigned(UInt64(offset)), .bytes(bytes),
                ]
            case .missing: [.unsigned(5)]
            case .subscribe(let name): [.unsigned(6), .text(name.description)]
            case .unsubscribe(let name): [.unsigned(7), .text(name.description)]
            case .holds(let receipt): [.unsigned(8), receipt.item]
            case .contact(let contact): [.unsigned(9), contact.item]
            case .detours(let endpoints): [.unsigned(10), .byteStrings(endpoints.map(\.packed))]
            case .unknown(let kind): [.unsigned(kind)]
            }
        return [.unsigned(Self.kind), .bytes(link.bytes)] + rest
    }

    init(_ fields: CBORFields) throws(CBORError) {
        link = try fields.bytes(0, "link", as: PoolLinkID.init)
        switch try fields.unsigned(1, "kind") {
        case 1: body = .follow
        case 2: body = .offer(try fields.list(2, "IDs", atMost: Limits.poolOffersInMessage) { $0.asUnsigned })
        case 3:
            body = .request(try fields.list(2, "IDs", atMost: Limits.poolOffersInMessage) { $0.asUnsigned })
        case 4:
            // A later release may send further kinds of documents.
            guard let kind = PoolDocument.Kind(rawValue: try fields.unsigned(2, "document's kind")) else {
                body = .missing
                return
            }
            body = try .part(
                kind, total: Int(fields.unsigned(3, "size", below: 1 << 31)),
                offset: Int(fields.unsigned(4, "offset", below: 1 << 31)),
                fields.bytes(5, "part", maximum: Limits.poolPartBytesMaximum))
        case 5: body = .missing
        case 6: body = .subscribe(try fields.text(2, "service", as: WorkloadName.init(written:)))
        case 7: body = .unsubscribe(try fields.text(2, "service", as: WorkloadName.init(written:)))
        case 8: body = .holds(try PoolPolicyReceipt(fields.item(2)))
        case 9: body = .contact(try PoolContact(fields.item(2)))
        case 10: body = .detours(try fields.endpoints(2))
        case let kind: body = .unknown(kind: kind)
        }
    }
}

/// Collects the parts of the documents that arrive on one connection. A sender never interleaves two documents.
package struct PoolDocumentAssembler: Sendable {
    package enum Progress: Hashable, Sendable {
        case incomplete
        case complete(PoolDocument)
        case tooLarge(PoolDocument.Kind)
        case outOfOrder
    }

    private var expected: (kind: PoolDocument.Kind, total: Int)?
    private var bytes: [UInt8] = []

    package init() {}

    package mutating func add(_ kind: PoolDocument.Kind, total: Int, offset: Int, _ part: [UInt8]) -> Progress
    {
        if offset == 0 { (expected, bytes) = ((kind, total), []) }
        let isNext: Bool =
            expected.map { $0 == (kind, total) } == true && offset == bytes.count
            && offset + part.count <= total
        guard isNext, total <= kind.bytesMaximum else {
            self = PoolDocumentAssembler()
            return isNext ? .tooLarge(kind) : .outOfOrder
        }
        bytes += part
        guard bytes.count == total else { return .incomplete }
        defer { self = PoolDocumentAssembler() }
        return .complete(PoolDocument(kind, bytes))
    }
}

/// An announcement or a tombstone, together with the certificates that verify it.
package struct CertifiedMessage: Hashable, Sendable {
    package let leaf: [UInt8]
    package let issuer: [UInt8]
    package let message: [UInt8]
    /// How long nodes have held an announcement.
    package var age: MonotonicTime.Duration

    package init(leaf: [UInt8], issuer: [UInt8], message: [UInt8], age: MonotonicTime.Duration = .seconds(0))
    {
        self.leaf = leaf
        self.issuer = issuer
        self.message = message
        self.age = age
    }

    package func encoded() -> [UInt8] {
        CBOR.array([.bytes(leaf), .bytes(issuer), .bytes(message), .unsigned(age.milliseconds)]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "certified message", count: 4)
        leaf = try fields.bytes(0)
        issuer = try fields.bytes(1)
        message = try fields.bytes(2)
        age = .milliseconds(min(try fields.unsigned(3), Limits.announcementLifeMaximum.milliseconds))
    }

    func parseChain() throws(CertificateError) -> CertificateChain {
        CertificateChain(leaf: try Certificate(canonical: leaf), issuer: try Certificate(canonical: issuer))
    }
}

extension Announcement {
    /// The bit of `capabilities` by which an instance whose `accepts` names another pool is offered to linked pools.
    package static let acceptsOtherPools: UInt64 = 32

    package var isOfferedToPools: Bool { capabilities & Self.acceptsOtherPools != 0 }
}

extension Limits {
    /// These two limits keep a message within one record between nodes.
    package static let poolPartBytesMaximum: Int = 3_900
    package static let poolOffersInMessage: Int = 400
}
