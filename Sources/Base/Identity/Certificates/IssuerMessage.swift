// Requests from a sidecar or node to its host's issuer, and their answers. They are sent over the issuer's Unix socket, each
// prefixed with a 4-byte big-endian length. The issuer gets the requester's uid from the socket.

import Primitives

package enum IssuerMessageError: Error, Equatable, Sendable, CustomStringConvertible {
    case malformed(CertificateError)
    /// The request isn't signed by the signing key that it names.
    case unproven

    package var description: String {
        switch self {
        case .malformed(let error): "cannot parse the issuer message: \(error)"
        case .unproven: "the request isn't signed by the key that it names"
        }
    }
}

/// A request for a certificate, signed by the signing key that it names: proof of possession.
package struct IssuerRequest: Hashable, Sendable {
    /// The subject to certify: a workload's name, or the host's name for a node's own certificate.
    package var subject: SPIFFEIdentity.Subject
    /// Whether the workload was named explicitly. A workload whose name the launcher generated gets no right to announce itself.
    package var isNamed: Bool
    package var instance: InstanceID
    package var staticKey: X25519PublicKey
    package var signingKey: SigningPublicKey
    package var workloadVersion: String
    /// The SHA-256 hash of the configuration's canonical form. Instances of the same workload name normally need the same hash;
    /// `CertificateIssuancePolicy` describes the exceptions.
    package var configurationHash: [UInt8]
    /// Whether the instance may run alongside instances of the same name that have a different configuration (`--join`).
    package var joins: Bool
    /// Whether the host's runner process keeps the workload running. If so, `joins` still admits the instance, as a rolling
    /// update requires. But the instance then blocks later instances that have a different configuration and don't set `joins`.
    package var isKept = false
    /// Whether the sidecar is only finishing its open flows, normally because the program has exited. If so, the instance no
    /// longer prevents the same workload from running with a different configuration.
    package var isDraining = false
    /// Whether the workload asks for the right to announce itself as a server, so that callers can discover it.
    package var serves: Bool
    /// The SHA-256 digest of the workload's executable.
    package var executableDigest: [UInt8]?
    /// The interpreter, if the executable is a script.
    package var interpreter: ScriptInterpreter?
    package var labels: [String: String]
    /// Each local replica of a workload's state store locks a numbered data directory. This is the number of the requester's
    /// directory; nil for a workload without a state store.
    package var replicaSlot: UInt32?

    package init(
        subject: SPIFFEIdentity.Subject, isNamed: Bool, instance: InstanceID, staticKey: X25519PublicKey,
        signingKey: SigningPublicKey, workloadVersion: String, configurationHash: [UInt8], joins: Bool,
        serves: Bool, executableDigest: [UInt8]?, interpreter: ScriptInterpreter? = nil,
        labels: [String: String] = [:], replicaSlot: UInt32? = nil
    ) {
        self.subject = subject
        self.isNamed = isNamed
        self.instance = instance
        self.staticKey = staticKey
        self.signingKey = signingKey
        self.workloadVersion = workloadVersion
        self.configurationHash = configurationHash
        self.joins = joins
        self.serves = serves
        self.executableDigest = executableDigest
        self.interpreter = interpreter
        self.labels = labels
        self.replicaSlot = replicaSlot
    }
}

/// The issuer's answer to a certificate request.
package enum IssuerResponse: Hashable, Sendable {
    case issued(IssuedCertificate)
    /// The request was refused. The reason is meant for the user: for example, a sidecar that is starting fails with this reason.
    case refused(String)
}

package struct IssuedCertificate: Hashable, Sendable {
    package var chain: CertificateChain
    package var bundle: TrustBundle
    package var policyHead: PolicyEpochAndHash
    package var discoveryKey: DiscoveryKey

    package init(
        chain: CertificateChain, bundle: TrustBundle, policyHead: PolicyEpochAndHash,
        discoveryKey: DiscoveryKey
    ) {
        self.chain = chain
        self.bundle = bundle
        self.policyHead = policyHead
        self.discoveryKey = discoveryKey
    }
}

// MARK: - The request's encoding

extension IssuerRequest {
    private enum FieldKey {
        static let host: UInt64 = 2
        static let namespace: UInt64 = 3
        static let name: UInt64 = 4
        static let isNamed: UInt64 = 5
        static let instance: UInt64 = 6
        static let staticKey: UInt64 = 7
        static let signingKey: UInt64 = 8
        static let workloadVersion: UInt64 = 9
        static let configurationHash: UInt64 = 10
        static let joins: UInt64 = 11
        static let serves: UInt64 = 12
        static let executableDigest: UInt64 = 13
        static let labels: UInt64 = 14
        static let replicaSlot: UInt64 = 15
        static let interpreter: UInt64 = 64
        static let isKept: UInt64 = 66
        static let isDraining: UInt64 = 67
    }

    /// Returns the signed, encoded request.
    ///
    /// - Parameter key: the key pair whose public key is `signingKey`.
    package func signed(by key: SigningKeyPair) -> [UInt8] {
        SignedBytes(body: encodedBody(), context: .certificateRequest, signedBy: key).encoded()
    }

    private func encodedBody() -> [UInt8] {
        var written = VersionedCBORFields()
        switch subject {
        case .host(let host): written.known[FieldKey.host] = .text(host)
        case .workload(let workload):
            written.known[FieldKey.namespace] = .text(workload.namespace)
            written.known[FieldKey.name] = .text(workload.name)
        }
        written.known[FieldKey.isNamed] = .bool(isNamed)
        written.known[FieldKey.instance] = .bytes(instance.bytes)
        written.known[FieldKey.staticKey] = .bytes(staticKey.bytes)
        written.known[FieldKey.signingKey] = .bytes(signingKey.bytes)
        written.known[FieldKey.workloadVersion] = .text(workloadVersion)
        written.known[FieldKey.configurationHash] = .bytes(configurationHash)
        written.known[FieldKey.joins] = .bool(joins)
        if isKept { written.known[FieldKey.isKept] = .bool(true) }
        if isDraining { written.known[FieldKey.isDraining] = .bool(true) }
        written.known[FieldKey.serves] = .bool(serves)
        written.known[FieldKey.executableDigest] = executableDigest.map { .bytes($0) }
        written.known[FieldKey.interpreter] = interpreter?.item
        written.known[FieldKey.labels] = .textKeyedMap(labels, as: CBOR.text)
        written.known[FieldKey.replicaSlot] = replicaSlot.map { .unsigned(UInt64($0)) }
        return written.encoded()
    }

    /// Reads a request and checks its proof of possession.
    package init(canonical bytes: [UInt8]) throws(IssuerMessageError) {
        let signed: SignedBytes
        do {
            signed = try SignedBytes(canonical: bytes)
        } catch { throw .malformed(CertificateError(error)) }
        let read: VersionedCBORFields
        do {
            read = try VersionedCBORFields(
                canonical: signed.body, of: "certificate request", keys: FieldKey.host...FieldKey.replicaSlot,
                later: [FieldKey.interpreter, FieldKey.isKept, FieldKey.isDraining])
        } catch { throw .malformed(CertificateError(error)) }
        do { try self.init(fields: read.known) } catch { throw .malformed(CertificateError(error)) }
        guard signed.isValid(context: .certificateRequest, signedBy: signingKey) else { throw .unproven }
    }

    private init(fields: CBORFields) throws(CBORError) {
        subject = try IssuerRequest.decodeSubject(fields)
        isNamed = try fields.bool(FieldKey.isNamed, "is named")
        guard let instance = InstanceID(try fields.bytes(FieldKey.instance, "instance")),
            let staticKey = X25519PublicKey(try fields.bytes(FieldKey.staticKey, "static key")),
            let signingKey = SigningPublicKey(try fields.bytes(FieldKey.signingKey, "signing key"))
        else { throw .unexpected(field: "instance or keys") }
        self.instance = instance
        self.staticKey = staticKey
        self.signingKey = signingKey
        workloadVersion = try fields.text(
            FieldKey.workloadVersion, "workload version", maximum: Limits.versionBytesMaximum)
        configurationHash = try fields.bytes(FieldKey.configurationHash, "configuration hash", count: 32)
        joins = try fields.bool(FieldKey.joins, "joins")
        isKept = fields.isTrue(FieldKey.isKept)
        isDraining = fields.isTrue(FieldKey.isDraining)
        serves = try fields.bool(FieldKey.serves, "serves")
        executableDigest =
            fields[FieldKey.executableDigest] == nil
            ? nil : try fields.bytes(FieldKey.executableDigest, "executable digest", count: 32)
        if let item = fields[FieldKey.interpreter] { interpreter = try ScriptInterpreter(item) }
        labels = try fields.textKeyedMap(FieldKey.labels, "labels", as: \.asText)
        guard labels.count <= Limits.certificateListMaximum,
            labels.allSatisfy({ CertificateContents.isValidLabel($0.key, $0.value) })
        else { throw .unexpected(field: "labels") }
        replicaSlot =
            fields[FieldKey.replicaSlot] == nil
            ? nil : try fields.integer(FieldKey.replicaSlot, "replica slot")
    }

    private static func decodeSubject(_ fields: CBORFields) throws(CBORError) -> SPIFFEIdentity.Subject {
        if fields.has(FieldKey.host) {
            let host = try fields.text(FieldKey.host, "host")
            guard WorkloadName.isDNSLabel(host), fields[FieldKey.namespace] == nil,
                fields[FieldKey.name] == nil
            else { throw .unexpected(field: "host") }
            return .host(host)
        }
        let namespace = try fields.text(FieldKey.namespace, "namespace")
        guard
            let workload = try? WorkloadName(
                namespace: namespace, name: try fields.text(FieldKey.name, "name"))
        else { throw .unexpected(field: "name") }
        return .workload(workload)
    }
}

// MARK: - The answer's encoding

extension IssuerResponse {
    private enum FieldKey {
        static let refusal: UInt64 = 2
        static let leaf: UInt64 = 3
        static let issuer: UInt64 = 4
        static let bundle: UInt64 = 5
        static let policyEpoch: UInt64 = 6
        static let policyHash: UInt64 = 7
        static let discoveryKey: UInt64 = 8
    }

    package func encoded() -> [UInt8] {
        var written = VersionedCBORFields()
        switch self {
        case .refused(let reason): written.known[FieldKey.refusal] = .text(reason)
        case .issued(let issued):
            written.known[FieldKey.leaf] = .bytes(issued.chain.leaf.encoded)
            written.known[FieldKey.issuer] = .bytes(issued.chain.issuer.encoded)
            written.known[FieldKey.bundle] = .bytes(issued.bundle.encoded)
            written.known[FieldKey.policyEpoch] = .unsigned(issued.policyHead.epoch)
            written.known[FieldKey.policyHash] = .bytes(issued.policyHead.hash)
            written.known[FieldKey.discoveryKey] = .bytes(issued.discoveryKey.bytes)
        }
        return written.encoded()
    }

    /// Parses an answer without verifying its certificates.
    package init(canonical bytes: [UInt8]) throws(IssuerMessageError) {
        do throws(CertificateError) {
            let read: VersionedCBORFields
            do {
                read = try VersionedCBORFields(
                    canonical: bytes, of: "issuer's answer", keys: FieldKey.refusal...FieldKey.discoveryKey)
            } catch { throw CertificateError(error) }
            if let reason = read.known[FieldKey.refusal]?.asText {
                self = .refused(reason)
            } else {
                self = .issued(try IssuerResponse.decodeIssuedCertificate(read.known))
            }
        } catch { throw .malformed(error) }
    }

    private static func decodeIssuedCertificate(_ fields: CBORFields) throws(CertificateError)
        -> IssuedCertificate
    {
        let leaf: [UInt8]
        let issuer: [UInt8]
        let bundle: [UInt8]
        let head: PolicyEpochAndHash?
        let key: DiscoveryKey?
        do {
            leaf = try fields.bytes(FieldKey.leaf, "leaf")
            issuer = try fields.bytes(FieldKey.issuer, "issuer")
            bundle = try fields.bytes(FieldKey.bundle, "trust bundle")
            head = PolicyEpochAndHash(
                epoch: try fields.unsigned(FieldKey.policyEpoch, "policy epoch"),
                hash: try fields.bytes(FieldKey.policyHash, "policy hash"))
            key = DiscoveryKey(try fields.bytes(FieldKey.discoveryKey, "discovery key"))
        } catch { throw CertificateError(error) }
        guard let head else { throw .invalid(field: "policy hash") }
        guard let key else { throw .invalid(field: "discovery key") }
        let chain = CertificateChain(
            leaf: try Certificate(canonical: leaf), issuer: try Certificate(canonical: issuer))
        guard chain.leaf.kind == .leaf || chain.leaf.kind == .host else { throw .invalid(field: "leaf") }
        guard chain.issuer.kind == .issuer else { throw .invalid(field: "issuer") }
        return IssuedCertificate(
            chain: chain, bundle: try TrustBundle(canonical: bundle), policyHead: head, discoveryKey: key)
    }
}
