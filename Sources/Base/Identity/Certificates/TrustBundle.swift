// A trust domain's trust anchors, and verification of the chain from a root to a leaf.
//
// Theory of operation
//
//   A bundle names the domain and holds the self-signed certificates of its roots. It can hold several, so that roots can be
//   rotated. The domain's id is the hash of its first bundle. Later bundles carry that id as a field, and so identify the same
//   domain.
//
//   A chain has two certificates: the leaf (or a node's own certificate), and its host's issuer, which a root has signed. An
//   issuer may certify only its own host and the workloads that its certificate's patterns match. The issuer may grant service
//   and state topics only for those workloads. Leaf, issuer and root must all be valid at the time of verification, and the
//   identity expires when the first of them does.
//
//   A bundle isn't signed: it is trusted because of where it came from, such as the operator's directory, the local issuer's
//   socket, or the connection that a join token authenticated. An operator changes it manually, or it changes through signed
//   statements about managers (ManagerRoster), which it stores in a field that earlier releases ignore.

import Primitives

package struct TrustBundle: Hashable, Sendable {
    package let trustDomain: String
    /// The bundle's version number, which starts at 1 and increases with each change.
    package let sequence: UInt64
    package let id: TrustDomainID
    /// The root certificates, including removed roots that still certify some keys. Use `signingRoot(of:)` to check whether a
    /// certificate is trusted.
    package let roots: [Certificate]
    package let roster: ManagerRoster
    package let encoded: [UInt8]

    /// Creates the first bundle of a domain. Its hash becomes the domain's id.
    package init(firstOf trustDomain: String, roots: [Certificate]) throws(CertificateError) {
        try self.init(
            trustDomain: trustDomain, sequence: 1, firstID: nil, roster: ManagerRoster(founding: roots))
    }

    /// Returns the next version of this bundle, with `roots` replacing the founding root certificates. A founding root is trusted
    /// without a signed statement that admits it. The roots of manager hosts that were admitted later remain.
    package func nextBundle(replacingFoundingRootsWith roots: [Certificate]) throws(CertificateError)
        -> TrustBundle
    {
        var next = roster
        next.replaceFoundingRoots(with: roots)
        return try TrustBundle(trustDomain: trustDomain, sequence: sequence + 1, firstID: id, roster: next)
    }

    /// Applies signed statements that change the set of manager hosts, and returns the new bundle, or this bundle if no statement
    /// is valid. The sequence number increases by one per valid statement, so that hosts with the same statements normally have
    /// the same number.
    package func applyingManagerStatements(
        _ statements: [ManagerChangeStatement],
        acceptsTakeover accepts: (ManagerChangeStatement, ManagerRoster) -> Bool = { _, _ in false }
    ) throws(CertificateError) -> TrustBundle {
        var next = roster
        let count = next.mergeValidStatements(statements, acceptsTakeover: accepts)
        guard count > 0 else { return self }
        return try TrustBundle(
            trustDomain: trustDomain, sequence: sequence + UInt64(count), firstID: id, roster: next)
    }

    /// Whether the trust domain was created on a host, rather than from a root key that is stored offline.
    package var isLocal: Bool { trustDomain.hasPrefix("local-") }

    private init(
        trustDomain: String, sequence: UInt64, firstID: TrustDomainID?, roster: ManagerRoster
    ) throws(CertificateError) {
        var written = VersionedCBORFields()
        written.known[CBORFieldKey.trustDomain] = .text(trustDomain)
        written.known[CBORFieldKey.sequence] = .unsigned(sequence)
        // Write at most eight root certificates to the `roots` field, because earlier releases read no more than that. Current
        // releases read the full list from the `roster` field instead.
        let roots =
            roster.item == nil ? roster.roots : Array(roster.roots.prefix(Limits.trustBundleRootsMaximum))
        written.known[CBORFieldKey.roots] = .byteStrings(roots.map(\.encoded))
        written.known[CBORFieldKey.roster] = roster.item
        written.known[CBORFieldKey.firstID] = firstID.map { .bytes($0.bytes) }
        try self.init(canonical: written.encoded())
    }
}

// MARK: - Encoding

extension TrustBundle {
    private enum CBORFieldKey {
        static let trustDomain: UInt64 = 2
        static let sequence: UInt64 = 3
        static let roots: UInt64 = 4
        /// The field with the domain's id. It is absent from the first bundle, which can't contain its own hash.
        static let firstID: UInt64 = 5
        static let roster: UInt64 = 64
    }

    package init(canonical bytes: [UInt8]) throws(CertificateError) {
        guard bytes.count <= Limits.trustBundleBytesMaximum else { throw .tooLong(bytes.count) }
        let read: VersionedCBORFields
        do {
            read = try VersionedCBORFields(
                canonical: bytes, of: "trust bundle", keys: CBORFieldKey.trustDomain...CBORFieldKey.firstID,
                later: [CBORFieldKey.roster]
            )
        } catch { throw CertificateError(error) }
        let rootBytes: [[UInt8]]
        do {
            trustDomain = try read.known.text(CBORFieldKey.trustDomain, "trust domain")
            sequence = try read.known.unsigned(CBORFieldKey.sequence, "sequence")
            rootBytes = try read.known.byteStrings(CBORFieldKey.roots, "roots")
            id = try TrustBundle.decodeDomainID(
                sequence: sequence, firstIDField: read.known[CBORFieldKey.firstID], encodedBundle: bytes)
        } catch { throw CertificateError(error) }
        guard TrustDomain.isValidName(trustDomain) else { throw .invalid(field: "trust domain") }
        let listed = try TrustBundle.decodeRoots(rootBytes, of: trustDomain)
        if let item = read.known[CBORFieldKey.roster] {
            roster = try ManagerRoster(item)
        } else {
            roster = ManagerRoster(founding: listed)
        }
        roots = roster.roots
        guard Set(roots.map(\.trustDomain)) == [trustDomain] else { throw .invalid(field: "managers") }
        encoded = bytes
    }

    private static func decodeDomainID(
        sequence: UInt64, firstIDField firstID: CBOR?, encodedBundle bytes: [UInt8]
    ) throws(CBORError) -> TrustDomainID {
        switch (sequence, firstID) {
        case (1, nil):
            if let id = TrustDomainID(SHA256.hash(bytes)) { return id }
        case (2..<UInt64.max, let first?):
            if let id = first.asBytes.flatMap(TrustDomainID.init) { return id }
        default: break
        }
        throw .unexpected(field: "sequence or first id")
    }

    private static func decodeRoots(
        _ encoded: [[UInt8]], of trustDomain: String
    ) throws(CertificateError) -> [Certificate] {
        guard (1...Limits.trustBundleRootsMaximum).contains(encoded.count) else {
            throw .invalid(field: "number of roots")
        }
        var roots: [Certificate] = []
        for bytes in encoded {
            let root = try Certificate(canonical: bytes)
            guard root.kind == .root, root.trustDomain == trustDomain,
                root.isSigned(by: root.signingKey),
                !roots.contains(where: { $0.signingKey == root.signingKey })
            else { throw .invalid(field: "root") }
            roots.append(root)
        }
        return roots
    }
}

// MARK: - Verifying

/// A leaf certificate (or a node's own certificate), together with the certificate of the issuer that signed it.
package struct CertificateChain: Hashable, Sendable {
    package let leaf: Certificate
    package let issuer: Certificate

    package init(leaf: Certificate, issuer: Certificate) {
        self.leaf = leaf
        self.issuer = issuer
    }
}

/// The identity that a chain proves, and until when.
package struct VerifiedIdentity: Hashable, Sendable {
    package let identity: SPIFFEIdentity
    package let chain: CertificateChain
    /// The earliest expiry time of the leaf, issuer and root certificates, with no allowance for clock skew. A sidecar closes its
    /// own flows at this time.
    package let validUntil: WallTime
    /// The linked pool whose trust bundle has verified the chain; nil for the local domain. A certificate never determines the pool.
    package var pool: PoolName?

    package var certificate: Certificate { chain.leaf }
    package var instance: InstanceID { chain.leaf.instance! }
    package var staticKey: X25519PublicKey { chain.leaf.staticKey! }
    package var signingKey: SigningPublicKey { chain.leaf.signingKey }
}

extension TrustBundle {
    /// Returns the root certificate that signed `certificate`. Returns nil if no root in the bundle did, or if that root was
    /// removed and `certificate` didn't stay valid after the removal.
    package func signingRoot(of certificate: Certificate) -> Certificate? {
        guard !isVoidedByRootRemoval(certificate) else { return nil }
        return roots.first { certificate.isSigned(by: $0.signingKey) }
    }

    /// Whether the certificate's signer is a root that may still sign.
    package func isSignedByActiveRoot(_ certificate: Certificate) -> Bool {
        roster.isRootActive(certificate.issuerKeyID) && signingRoot(of: certificate) != nil
    }

    /// Returns whether a host should request a replacement for `certificate`. That is the case if half of the certificate's
    /// lifetime has passed, if the certificate isn't valid yet at `now`, or if its root may soon be dropped from the bundle.
    package func isDueForRenewal(_ certificate: Certificate, at now: WallTime) -> Bool {
        now >= CertificateLifetime(of: certificate).renewalTime(at: now)
            || roster.isRemovedRootNearEviction(certificate.issuerKeyID)
    }

    /// Returns whether `certificate` is invalid because the root that signed it was removed. The certificate stays valid if the
    /// removal lists the certificate's key as an exception.
    package func isVoidedByRootRemoval(_ certificate: Certificate) -> Bool {
        roster.isRootRemoved(certificate.issuerKeyID)
            && !roster.isKeyKeptValid(
                certificate.signingKey.keyID, afterRemovalOfRoot: certificate.issuerKeyID)
    }

    /// Verifies that the domain trusts the chain at `now`, and returns the identity that it proves.
    ///
    /// - Parameters:
    ///   - skew: the allowed clock difference; pass zero to verify this process's own chain.
    ///   - staticKey: the key that the Noise handshake proved; nil if there was no handshake.
    package func verify(
        _ chain: CertificateChain, at now: WallTime,
        skew: MonotonicTime.Duration = Limits.peerClockSkew, staticKey: X25519PublicKey? = nil
    ) throws(TrustError) -> VerifiedIdentity {
        let leaf = chain.leaf
        let issuer = chain.issuer
        for (certificate, isRightKind) in [
            (leaf, leaf.kind == .leaf || leaf.kind == .host), (issuer, issuer.kind == .issuer),
        ] {
            guard isRightKind else { throw .wrongKind(certificate.kind) }
            guard certificate.trustDomain == trustDomain else {
                throw .wrongDomain(certificate.trustDomain, expected: trustDomain)
            }
        }
        guard let root = roots.first(where: { $0.signingKey.keyID == issuer.issuerKeyID }) else {
            throw .unknownRoot(keyID: issuer.issuerKeyID)
        }
        guard !isVoidedByRootRemoval(issuer) else { throw .removedRoot(keyID: issuer.issuerKeyID) }
        guard issuer.isSigned(by: root.signingKey) else { throw .badSignature(.issuer) }
        guard leaf.issuerKeyID == issuer.signingKey.keyID else { throw .wrongIssuer }
        guard leaf.isSigned(by: issuer.signingKey) else { throw .badSignature(leaf.kind) }
        for certificate in [root, issuer, leaf] { try certificate.checkValidityPeriod(now, skew) }
        let identity = try issuer.checkAuthority(toIssue: leaf)
        if let staticKey, leaf.staticKey != staticKey { throw .wrongStaticKey(identity) }
        return VerifiedIdentity(
            identity: identity, chain: chain,
            validUntil: min(root.notAfter, issuer.notAfter, leaf.notAfter))
    }

    /// Verifies a chain against this bundle as that of the linked pool `pool`.
    package func verify(
        _ chain: CertificateChain, inPool pool: PoolName, at now: WallTime, staticKey: X25519PublicKey? = nil
    ) throws(TrustError) -> VerifiedIdentity {
        var verified: VerifiedIdentity = try verify(chain, at: now, staticKey: staticKey)
        guard !chain.issuer.isGuest, verified.identity.workload?.mayCrossPools != false else {
            throw .confinedToPool(verified.identity)
        }
        verified.pool = pool
        return verified
    }
}

extension Certificate {
    fileprivate func checkValidityPeriod(
        _ now: WallTime, _ skew: MonotonicTime.Duration
    ) throws(TrustError) {
        if now + skew < contents.notBefore {
            throw .notYetValid(
                contents.kind, milliseconds: contents.notBefore.milliseconds &- (now + skew).milliseconds)
        }
        let end = contents.notAfter + skew
        if now >= end {
            throw .expired(contents.kind, milliseconds: now.milliseconds &- contents.notAfter.milliseconds)
        }
    }

    /// Checks that this issuer is authorized to certify the leaf's identity and topics, and returns that identity.
    fileprivate func checkAuthority(toIssue leaf: Certificate) throws(TrustError) -> SPIFFEIdentity {
        guard let identity = leaf.identity else { throw .wrongKind(leaf.kind) }
        switch identity.subject {
        case .workload(let name):
            guard contents.names.contains(where: { $0.matches(name) }) else {
                throw .issuerMayNotName(identity)
            }
        case .host:
            guard contents.subject == identity.subject else { throw .issuerMayNotName(identity) }
        }
        for topic in leaf.topics {
            guard let name = TopicName.owningWorkload(of: topic) else { continue }
            guard contents.names.contains(where: { $0.matches(name) }) else {
                throw .issuerMayNotGrant(topic: topic)
            }
        }
        return identity
    }
}
