// The messages between `mesh pool link` and `mesh pool invite`, which a `JoinSession` carries.
//
// The linking side asks twice. The first answer describes the inviting pool, and changes nothing. Only if both sides accept each
// other does the second request make the link, so a refusal by either side leaves no half of a link behind.

import Identity
import Primitives

/// A pool's description of itself.
package struct PoolIntroduction: Hashable, Sendable {
    package let name: PoolName
    package let bundle: TrustBundle
    package let policyEpoch: UInt64

    package init(name: PoolName, bundle: TrustBundle, policyEpoch: UInt64) {
        self.name = name
        self.bundle = bundle
        self.policyEpoch = policyEpoch
    }

    fileprivate var items: [CBOR] {
        [.text(name.description), .bytes(bundle.encoded), .unsigned(policyEpoch)]
    }

    fileprivate init(_ fields: CBORFields) throws(CBORError) {
        name = try fields.text(0, "pool's name", as: PoolName.init(parsing:))
        bundle = try fields.bytes(1, "trust bundle", as: TrustBundle.init(canonical:))
        policyEpoch = try fields.unsigned(2, "epoch")
    }
}

package struct PoolLinkRequest: Hashable, Sendable {
    package let pool: PoolIntroduction
    /// False for the first request, and true for the request that makes the link.
    package let isConfirmed: Bool

    package init(_ pool: PoolIntroduction, isConfirmed: Bool) {
        self.pool = pool
        self.isConfirmed = isConfirmed
    }

    package func encoded() -> [UInt8] {
        CBOR.array([.unsigned(1)] + pool.items + [.bool(isConfirmed)]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "request for a link")
        try fields.require(kind == 1)
        pool = try PoolIntroduction(fields)
        isConfirmed = try fields.bool(3)
    }
}

package enum PoolLinkAnswer: Hashable, Sendable {
    case introduced(PoolIntroduction)
    case linked(PoolLinkID, key: [UInt8])
    /// The problem, followed by a semicolon and the remedy.
    case refused(String)

    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .introduced(let pool): [.unsigned(1)] + pool.items
            case .linked(let id, let key): [.unsigned(2), .bytes(id.bytes), .bytes(key)]
            case .refused(let reason): [.unsigned(3), .text(reason)]
            }
        return CBOR.array(items).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "answer to a request for a link")
        switch kind {
        case 1: self = .introduced(try PoolIntroduction(fields))
        case 2: self = try .linked(fields.bytes(0, as: PoolLinkID.init), key: fields.bytes(1, count: 32))
        case 3: self = .refused(try fields.text(0, "reason", maximum: Limits.logLineBytesMaximum))
        default: throw fields.invalidFieldError()
        }
    }
}

/// The reason why a pool can't be linked.
package enum PoolLinkObjection: Error, Hashable, Sendable {
    /// The other pool has this pool's name, domain ID or trust domain.
    case isOwnPool
    /// A rotation of an offline root isn't a signed statement, so a linked pool couldn't follow it.
    case offlineRoot
    /// The same domain, or one with the same trust domain, is linked under another name.
    case linkedAs(PoolName)
    /// Another domain is linked under this name, and the user hasn't agreed to replace it.
    case nameTaken
    case tooManyLinks

    /// Checks whether the pool `own` may link to `other`, and returns the links that the new link replaces.
    package static func check(
        linking own: PoolIntroduction, to other: PoolIntroduction, links: [PoolLink], mayReplace: Bool
    )
        throws(PoolLinkObjection) -> [PoolLink]
    {
        let bundle: TrustBundle = other.bundle
        guard other.name != own.name, bundle.id != own.bundle.id, bundle.trustDomain != own.bundle.trustDomain
        else { throw .isOwnPool }
        guard bundle.isLocal, own.bundle.isLocal else { throw .offlineRoot }
        let (replaced, kept): ([PoolLink], [PoolLink]) = (
            links.filter { $0.pool == other.name }, links.filter { $0.pool != other.name }
        )
        if let same = kept.first(where: { $0.domain == bundle.id || $0.trustDomain == bundle.trustDomain }) {
            throw .linkedAs(same.pool)
        }
        // A bundle merely claims its domain's ID. The pool is the same only if it also has the trust domain of the earlier link.
        guard
            mayReplace
                || replaced.allSatisfy({ $0.domain == bundle.id && $0.trustDomain == bundle.trustDomain })
        else { throw .nameTaken }
        guard kept.count < Limits.poolLinksMaximum else { throw .tooManyLinks }
        return replaced
    }
}
