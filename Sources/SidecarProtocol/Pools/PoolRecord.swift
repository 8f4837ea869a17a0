// Everything that a host stores about a linked pool, in `STATE/node/pools/LINK-ID`.

import Identity
import Primitives
import Workloads

/// A host of a linked pool, from the last of its announcements that has changed anything. The entry doesn't expire, because the
/// pools may be out of contact for months.
package struct ForeignHost: Sendable {
    package let name: String
    package let issuerKeyID: [UInt8]
    package let endpoints: [Endpoint]
    /// When the announcing node's certificate became valid, and the announcement's sequence number.
    fileprivate let order: (WallTime, UInt64)
    package let offered: OfferedPoolDocument

    /// Describes a host without verifying its announcement. Returns nil if the chain isn't a host's.
    package init?(_ announcement: Announcement, bytes: [UInt8], chain: CertificateChain) {
        guard chain.leaf.kind == .host, let name = chain.issuer.hostName else { return nil }
        self.name = name
        issuerKeyID = chain.issuer.signingKey.keyID
        endpoints = announcement.endpoints.filter { $0.address != IPAddress(v4: 0) }
        order = (chain.leaf.notBefore, announcement.sequence)
        // A renewal has the same identity, and so causes no traffic. The root counts, because a new host must be able to verify the entry.
        let identity: [UInt8] =
            issuerKeyID + chain.issuer.issuerKeyID + CBOR.byteStrings(endpoints.map(\.packed)).encoded()
        let sent = CertifiedMessage(leaf: chain.leaf.encoded, issuer: chain.issuer.encoded, message: bytes)
        offered = OfferedPoolDocument(.host, sent.encoded(), identity: SHA256.hash(identity))
    }

    package func isNewer(than other: ForeignHost) -> Bool { order > other.order }
}

package struct PoolRecord: Sendable {
    /// The result of offering a document to the record.
    package enum Change: Hashable, Sendable {
        case none
        /// The record has taken the document, which other hosts may lack.
        case accepted(PoolDocument.Kind)
        /// The record has a newer entry for the same host, which the sender lacks.
        case outdated(by: UInt64)
    }

    @Boxed package private(set) var anchor: PoolAnchor
    @Boxed package private(set) var trust: PoolTrust
    /// This pool's own changes of managers, as the other pool will follow them.
    @Boxed package private(set) var ownLog: ManagerStatementLog
    /// The other pool's hosts, by name.
    package private(set) var hosts: [String: ForeignHost] = [:]
    /// The entry of `hosts` that was accepted last.
    package private(set) var latestHost: OfferedPoolDocument?
    package var contact: PoolContact = PoolContact()

    /// Throws unless `bytes` are the anchor that the link names.
    package init(_ link: PoolLink, anchor bytes: [UInt8]) throws(PoolRefusal) {
        guard SHA256.hash(bytes) == link.anchorHash, let anchor = try? PoolAnchor(canonical: bytes) else {
            throw PoolRefusal("the anchor doesn't match the link")
        }
        trust = try PoolTrust(link, bundle: anchor.bundle.encoded)
        self.anchor = anchor
        ownLog = ManagerStatementLog(from: anchor.ownBundle)
    }

    package var link: PoolLink { trust.link }

    /// The documents for the other hosts of this pool, in the order in which they can be verified.
    package var documents: [OfferedPoolDocument] {
        [OfferedPoolDocument(.anchor, anchor.encoded(), identity: link.anchorHash)] + trust.laterDocuments
            + ownLog.documents(as: .ownStatement) + hosts.keys.sorted().compactMap { hosts[$0]?.offered }
    }

    /// Returns the IDs among `offered` of which the record has no document.
    package func missingDocuments(among offered: [UInt64]) -> [UInt64] {
        var held = Set(hosts.values.lazy.map(\.offered.id))
        guard !offered.allSatisfy(held.contains) else { return [] }
        held.formUnion((trust.laterDocuments + ownLog.documents(as: .ownStatement)).lazy.map(\.id))
        held.insert(OfferedPoolDocument(.anchor, [], identity: link.anchorHash).id)
        return offered.filter { !held.contains($0) }
    }

    /// Returns whether a chain that has been verified before is still trusted. The signatures aren't checked again, because the other
    /// pool could otherwise cause thousands of checks with each of its policies.
    package func stillTrusts(_ chain: CertificateChain) -> Bool {
        let bundle: TrustBundle = trust.log.bundle
        return bundle.roots.contains { $0.signingKey.keyID == chain.issuer.issuerKeyID }
            && !bundle.isVoidedByRootRemoval(chain.issuer) && !trust.isRevoked(chain)
    }

    /// This pool's changes of managers, as documents for the other pool.
    package var ownStatements: [OfferedPoolDocument] { ownLog.documents(as: .statement) }

    /// Whether the other pool's policy no longer has this link.
    package var isOneSided: Bool { trust.hasEndedLink }

    /// Returns whether the other pool can follow this pool's managers to those of `bundle`. It can't after a takeover by code.
    package func canBeFollowed(to bundle: TrustBundle) -> Bool {
        bundle.roster.managers.allSatisfy { ownLog.bundle.roster.isRootActive($0.subject) }
    }

    // MARK: Changes

    package mutating func accept(_ document: PoolDocument, at now: WallTime) throws(PoolRefusal) -> Change {
        switch document.kind {
        case .statement, .policy, .oversizedPolicy:
            guard try trust.accept(document) else { return .none }
            hosts = hosts.filter { !trust.isRevoked(keyID: $0.value.issuerKeyID) }
            return .accepted(document.kind)
        case .ownStatement:
            let statement = try PoolRefusal.wrapping { try ManagerChangeStatement(canonical: document.bytes) }
            return ownLog.append(statement, revokedKeyIDs: []) ? .accepted(.ownStatement) : .none
        case .host: return try acceptHost(document.bytes, at: now)
        case .anchor, .bundle, .instance, .tombstone: return .none
        }
    }

    /// Appends the statements of this pool's current roster to `ownLog`. Returns whether any was new.
    package mutating func follow(ownBundle bundle: TrustBundle) -> Bool {
        let before: Int = ownLog.statements.count
        // Repeat, because a statement may depend on one that this host has accepted later.
        while bundle.roster.statements.count(where: { ownLog.append($0, revokedKeyIDs: []) }) > 0 {}
        return ownLog.statements.count > before
    }

    private mutating func acceptHost(_ bytes: [UInt8], at now: WallTime) throws(PoolRefusal) -> Change {
        let (host, announcement, chain) = try Self.parseHost(bytes)
        guard hosts[host.name]?.offered.id != host.offered.id else { return .none }
        // The certificates are checked as of their start, because a node's certificate lasts only an hour.
        let time: WallTime = min(
            now, max(chain.leaf.notBefore, chain.issuer.notBefore) + Limits.certificateBackdating)
        _ = try trust.verify(chain, at: time)
        try PoolRefusal.wrapping { try announcement.verifySignature(certificate: chain.leaf, at: time) }
        return add(host)
    }

    private static func parseHost(_ bytes: [UInt8]) throws(PoolRefusal) -> (
        ForeignHost, Announcement, CertificateChain
    ) {
        let sent = try PoolRefusal.wrapping { try CertifiedMessage(canonical: bytes) }
        let chain: CertificateChain = try PoolRefusal.wrapping { try sent.parseChain() }
        let announcement = try PoolRefusal.wrapping { try Announcement(canonical: sent.message) }
        guard let host = ForeignHost(announcement, bytes: sent.message, chain: chain) else {
            throw PoolRefusal("\(chain.leaf.subjectText) isn't a host")
        }
        return (host, announcement, chain)
    }

    private mutating func add(_ host: ForeignHost) -> Change {
        if let known = hosts[host.name] {
            guard host.isNewer(than: known) else {
                return known.isNewer(than: host) ? .outdated(by: known.offered.id) : .none
            }
        } else if hosts.count >= Limits.registeredHostsMaximum,
            let oldest = hosts.values.min(by: { $1.isNewer(than: $0) })
        {
            guard host.isNewer(than: oldest) else { return .none }
            hosts[oldest.name] = nil
        }
        hosts[host.name] = host
        latestHost = host.offered
        return .accepted(.host)
    }

    // MARK: The file

    /// Returns `[1, [[kind, bytes]…], contact]`.
    package func encoded() -> [UInt8] {
        let rows: [CBOR] = documents.map {
            .array([.unsigned($0.document.kind.rawValue), .bytes($0.document.bytes)])
        }
        return CBOR.array([.unsigned(1), .array(rows), contact.item]).encoded()
    }

    /// Reads a saved record. Statements and policies are verified again. Hosts aren't, because the root that has certified a host may
    /// have been forgotten since, while the host's address is still the only way to the pool.
    package init(_ link: PoolLink, saved bytes: [UInt8]) throws(PoolRefusal) {
        let (documents, contact): ([PoolDocument], PoolContact) = try PoolRefusal.wrapping {
            let (schema, fields) = try CBORFields.decodeMessage(bytes, of: "record of a pool")
            try fields.require(schema == 1)
            let rows: [CBORFields] = try fields.array(0).map {
                try CBORFields(array: $0, of: "document", count: 2)
            }
            return (
                try rows.compactMap { row in
                    try PoolDocument.Kind(rawValue: row.unsigned(0)).map {
                        PoolDocument($0, try row.bytes(1))
                    }
                },
                try PoolContact(fields.item(1))
            )
        }
        try self.init(link, anchor: documents.first?.bytes ?? [])
        self.contact = contact
        for document in documents.dropFirst() {
            if document.kind == .host {
                _ = add(try Self.parseHost(document.bytes).0)
            } else {
                // A policy whose key has been removed since is refused, and the pool then has no policy until the next contact.
                _ = try? accept(document, at: WallTime(milliseconds: 0))
            }
        }
    }
}

extension MeshPaths {
    package var poolsDirectory: String { tombstonesDirectory + "/pools" }

    package func poolFile(_ link: PoolLinkID) -> String { "\(poolsDirectory)/\(link)" }
}

extension Limits {
    /// The size limit for the file of a linked pool, which holds two full logs of statements, eight policies and all hosts.
    package static let poolFileBytesMaximum: Int = 8 << 20
}
