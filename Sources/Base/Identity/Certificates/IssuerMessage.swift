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
    /// Whether the workload was named explicitly. A workload whose name the launcher generated may not accept connections.
    package var isNamed: Bool
    package var instance: InstanceID
    package var staticKey: X25519PublicKey
    package var signingKey: SigningPublicKey
    package var workloadVersion: String
    /// The SHA-256 hash of the configuration's canonical form. Instances of the same workload name must have the same hash.
    package var configurationHash: [UInt8]
    /// Whether the instance may run alongside instances of the same name that have a different configuration (`--join`).
    package var joins: Bool
    /// Whether a runner manages the workload. A managed workload sets `joins` only during a rolling update to another version.
    package var isKept = false
    /// Whether the program has exited, so that the instance no longer conflicts with instances of a different configuration.
    package var isDraining = false
    /// Whether the workload requests the right to announce itself on its service topic.
    package var serves: Bool
    /// The SHA-256 digest of the workload's executable.
    package var executableDigest: [UInt8]?
    /// The interpreter, if the executable is a script.
    package var interpreter: ScriptInterpreter?
    package var labels: [String: String]
    /// The number of the replica slot whose data directory the requester has locked; nil for a workload without state.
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
package enum IssuerAnswer: Hashable, Sendable {
    case issued(IssuedCertificate)
    /// The request was refused. The reason appears in the log and in the launcher's error message.
    case refused(String)
}

package struct IssuedCertificate: Hashable, Sendable {
    package var chain: CertificateChain
    package var bundle: TrustBundle
    package var policyHead: PolicyHead
    package var discoveryKey: DiscoveryKey

    package init(
        chain: CertificateChain, bundle: TrustBundle, policyHead: PolicyHead, discoveryKey: DiscoveryKey
    ) {
        self.chain = chain
        self.bundle = bundle
        self.policyHead = policyHead
        self.discoveryKey = discoveryKey
    }
}

// MARK: - The request's encoding

extension IssuerRequest {
    private enum Key {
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
        SignedBytes(body: body(), context: .certificateRequest, signedBy: key).encoded()
    }

    private func body() -> [UInt8] {
        var written = VersionedFields()
        switch subject {
        case .host(let host): written.known[Key.host] = .text(host)
        case .workload(let workload):
            written.known[Key.namespace] = .text(workload.namespace)
            written.known[Key.name] = .text(workload.name)
        }
        written.known[Key.isNamed] = .bool(isNamed)
        written.known[Key.instance] = .bytes(instance.bytes)
        written.known[Key.staticKey] = .bytes(staticKey.bytes)
        written.known[Key.signingKey] = .bytes(signingKey.bytes)
        written.known[Key.workloadVersion] = .text(workloadVersion)
        written.known[Key.configurationHash] = .bytes(configurationHash)
        written.known[Key.joins] = .bool(joins)
        if isKept { written.known[Key.isKept] = .bool(true) }
        if isDraining { written.known[Key.isDraining] = .bool(true) }
        written.known[Key.serves] = .bool(serves)
        written.known[Key.executableDigest] = executableDigest.map { .bytes($0) }
        written.known[Key.interpreter] = interpreter?.item
        written.known[Key.labels] = .members(labels, as: CBOR.text)
        written.known[Key.replicaSlot] = replicaSlot.map { .unsigned(UInt64($0)) }
        return written.encoded()
    }

    /// Reads a request and checks its proof of possession.
    package init(canonical bytes: [UInt8]) throws(IssuerMessageError) {
        let signed: SignedBytes
        do {
            signed = try SignedBytes(canonical: bytes)
        } catch { throw .malformed(CertificateError(error)) }
        let read: VersionedFields
        do {
            read = try VersionedFields(
                canonical: signed.body, of: "certificate request", keys: Key.host...Key.replicaSlot,
                later: [Key.interpreter, Key.isKept, Key.isDraining])
        } catch { throw .malformed(CertificateError(error)) }
        do { try self.init(fields: read.known) } catch { throw .malformed(CertificateError(error)) }
        guard signed.isValid(context: .certificateRequest, signedBy: signingKey) else { throw .unproven }
    }

    private init(fields: CBORFields) throws(CBORError) {
        subject = try IssuerRequest.subject(fields)
        isNamed = try fields.bool(Key.isNamed, "is named")
        guard let instance = InstanceID(try fields.bytes(Key.instance, "instance")),
            let staticKey = X25519PublicKey(try fields.bytes(Key.staticKey, "static key")),
            let signingKey = SigningPublicKey(try fields.bytes(Key.signingKey, "signing key"))
        else { throw .unexpected(field: "instance or keys") }
        self.instance = instance
        self.staticKey = staticKey
        self.signingKey = signingKey
        workloadVersion = try fields.text(
            Key.workloadVersion, "workload version", maximum: Limits.versionBytesMaximum)
        configurationHash = try fields.bytes(Key.configurationHash, "configuration hash", count: 32)
        joins = try fields.bool(Key.joins, "joins")
        isKept = fields.isTrue(Key.isKept)
        isDraining = fields.isTrue(Key.isDraining)
        serves = try fields.bool(Key.serves, "serves")
        executableDigest =
            fields[Key.executableDigest] == nil
            ? nil : try fields.bytes(Key.executableDigest, "executable digest", count: 32)
        if let item = fields[Key.interpreter] { interpreter = try ScriptInterpreter(item) }
        labels = try fields.members(Key.labels, "labels", as: \.asText)
        guard labels.count <= Limits.certificateListMaximum,
            labels.allSatisfy({ CertificateContents.isValidLabel($0.key, $0.value) })
        else { throw .unexpected(field: "labels") }
        replicaSlot =
            fields[Key.replicaSlot] == nil ? nil : try fields.integer(Key.replicaSlot, "replica slot")
    }

    private static func subject(_ fields: CBORFields) throws(CBORError) -> SPIFFEIdentity.Subject {
        if fields.has(Key.host) {
            let host = try fields.text(Key.host, "host")
            guard WorkloadName.isDNSLabel(host), fields[Key.namespace] == nil, fields[Key.name] == nil
            else { throw .unexpected(field: "host") }
            return .host(host)
        }
        let namespace = try fields.text(Key.namespace, "namespace")
        guard let workload = try? WorkloadName(namespace: namespace, name: try fields.text(Key.name, "name"))
        else { throw .unexpected(field: "name") }
        return .workload(workload)
    }
}

// MARK: - The answer's encoding

extension IssuerAnswer {
    private enum Key {
        static let refusal: UInt64 = 2
        static let leaf: UInt64 = 3
        static let issuer: UInt64 = 4
        static let bundle: UInt64 = 5
        static let policyEpoch: UInt64 = 6
        static let policyHash: UInt64 = 7
        static let discoveryKey: UInt64 = 8
    }

    package func encoded() -> [UInt8] {
        var written = VersionedFields()
        switch self {
        case .refused(let reason): written.known[Key.refusal] = .text(reason)
        case .issued(let issued):
            written.known[Key.leaf] = .bytes(issued.chain.leaf.encoded)
            written.known[Key.issuer] = .bytes(issued.chain.issuer.encoded)
            written.known[Key.bundle] = .bytes(issued.bundle.encoded)
            written.known[Key.policyEpoch] = .unsigned(issued.policyHead.epoch)
            written.known[Key.policyHash] = .bytes(issued.policyHead.hash)
            written.known[Key.discoveryKey] = .bytes(issued.discoveryKey.bytes)
        }
        return written.encoded()
    }

    /// Parses an answer without verifying its certificates.
    package init(canonical bytes: [UInt8]) throws(IssuerMessageError) {
        do throws(CertificateError) {
            let read: VersionedFields
            do {
                read = try VersionedFields(
                    canonical: bytes, of: "issuer's answer", keys: Key.refusal...Key.discoveryKey)
            } catch { throw CertificateError(error) }
            if let reason = read.known[Key.refusal]?.asText {
                self = .refused(reason)
            } else {
                self = .issued(try IssuerAnswer.issued(read.known))
            }
        } catch { throw .malformed(error) }
    }

    private static func issued(_ fields: CBORFields) throws(CertificateError) -> IssuedCertificate {
        let leaf: [UInt8]
        let issuer: [UInt8]
        let bundle: [UInt8]
        let head: PolicyHead?
        let key: DiscoveryKey?
        do {
            leaf = try fields.bytes(Key.leaf, "leaf")
            issuer = try fields.bytes(Key.issuer, "issuer")
            bundle = try fields.bytes(Key.bundle, "trust bundle")
            head = PolicyHead(
                epoch: try fields.unsigned(Key.policyEpoch, "policy epoch"),
                hash: try fields.bytes(Key.policyHash, "policy hash"))
            key = DiscoveryKey(try fields.bytes(Key.discoveryKey, "discovery key"))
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
