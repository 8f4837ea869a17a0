// The contents of a certificate; docs/internals/wire.md lists the fields.

import Primitives

package struct CertificateContents: Hashable, Sendable {
    package enum Kind: UInt64, Hashable, Sendable {
        /// A self-signed root of the trust domain, stored in the trust bundle.
        case root = 0
        /// The certificate of a host's issuer (certificate authority), signed by a root.
        case issuer = 1
        /// A workload's certificate, signed by its host's issuer.
        case leaf = 2
        /// The certificate of a host's node process, signed by that host's certificate authority (its issuer).
        case host = 3
        /// A policy key's certificate, signed by a root; the key signs policies, but not certificates or deployments.
        case policy = 4
        /// An operator key's certificate, signed by a root. The operator key signs deployment orders and some records, such as
        /// alert settings. The key may deploy only
        /// workloads that match the certificate's `names`.
        case placement = 5
    }

    /// The digest of the executable, and who attests to it.
    package struct AttestedExecutable: Hashable, Sendable {
        package enum Attestation: UInt64, Hashable, Sendable {
            /// The sidecar reported the executable's digest itself. The certificate's issuer doesn't vouch for the digest.
            case own = 0
            /// The issuer vouches for the digest, because a launcher running as root computed it from the file that it executed.
            case issuer = 1
        }

        /// The SHA-256 digest of the executable. For a script, it is the digest of the script rather than its interpreter.
        package var digest: [UInt8]
        package var attested: Attestation
        /// The interpreter, if the executable is a script.
        package var interpreter: ScriptInterpreter?

        package init(digest: [UInt8], attested: Attestation, interpreter: ScriptInterpreter? = nil) {
            self.digest = digest
            self.attested = attested
            self.interpreter = interpreter
        }
    }

    /// The right of the certified instance to hold a replica of its workload's state store.
    package struct ReplicaSlotGrant: Hashable, Sendable {
        /// The replica group's 16-byte id, which all replicas of the group share.
        package var group: [UInt8]
        package var slot: UInt32

        package init(group: [UInt8], slot: UInt32) {
            self.group = group
            self.slot = slot
        }
    }

    package var kind: Kind
    package var trustDomain: String
    /// The certified workload or host. An issuer's subject is its host; roots, policy keys and operator keys have none.
    package var subject: SPIFFEIdentity.Subject?
    /// The certified instance; present only in leaf and host certificates.
    package var instance: InstanceID?
    /// The subject's static key for Noise handshakes. Present only in the certificates of workloads (`leaf`) and of nodes (`host`).
    package var staticKey: X25519PublicKey?
    /// The subject's public signing key. The keys of workloads and nodes sign announcements and records. The keys of roots and
    /// issuers sign certificates.
    package var signingKey: SigningPublicKey
    /// The validity period. Both times have millisecond precision.
    package var notBefore: WallTime
    package var notAfter: WallTime
    package var serial: UInt64
    /// The workload's version; empty except in a workload's certificate.
    package var workloadVersion: String = ""
    package var labels: [String: String] = [:]
    /// The names of the topics on which the subject may announce itself.
    package var topics: [String] = []
    package var replica: ReplicaSlotGrant?
    package var executable: AttestedExecutable?
    /// The patterns of the workloads that an issuer may certify (in addition to its own host), or that an operator key may deploy.
    package var names: [IdentityPattern] = []
    /// Normally set in the certificate of a policy key or an operator key. Holds the key ID of the issuer (certificate authority)
    /// on the
    /// host that has the certified key. Revoking that issuer revokes the certified key too.
    package var hostKeyID: [UInt8]?

    /// The `keyID` of the key that signed the certificate. `signed(by:)` sets this field.
    package internal(set) var issuerKeyID: [UInt8] = []
    package internal(set) var version = WireFormatVersion()
    /// Fields from a later format version, preserved unchanged.
    package internal(set) var unknown: [CBOR.Pair] = []

    package init(
        kind: Kind, trustDomain: String, subject: SPIFFEIdentity.Subject?, signingKey: SigningPublicKey,
        notBefore: WallTime, notAfter: WallTime, serial: UInt64
    ) {
        self.kind = kind
        self.trustDomain = trustDomain
        self.subject = subject
        self.signingKey = signingKey
        self.notBefore = notBefore
        self.notAfter = notAfter
        self.serial = serial
    }

    /// The subject's SPIFFE identity; nil if the certificate has no subject, as for a root.
    package var identity: SPIFFEIdentity? {
        subject.map { SPIFFEIdentity(trustDomain: trustDomain, subject: $0) }
    }

    /// Returns the signed certificate. Throws if the contents are invalid or too large.
    package func signed(by issuer: SigningKeyPair) throws(CertificateError) -> Certificate {
        var contents = self
        contents.issuerKeyID = issuer.publicKey.keyID
        let signed = SignedBytes(body: contents.encodedBody(), context: .certificate, signedBy: issuer)
        return try Certificate(canonical: signed.encoded())
    }
}

// MARK: - Encoding

extension CertificateContents {
    private enum FieldKey {
        static let kind: UInt64 = 2
        static let subject: UInt64 = 3
        static let instance: UInt64 = 4
        static let staticKey: UInt64 = 5
        static let signingKey: UInt64 = 6
        static let notBefore: UInt64 = 7
        static let notAfter: UInt64 = 8
        static let serial: UInt64 = 9
        static let workloadVersion: UInt64 = 10
        static let labels: UInt64 = 11
        static let topics: UInt64 = 12
        static let replica: UInt64 = 13
        static let executable: UInt64 = 14
        static let issuerKeyID: UInt64 = 15
        static let names: UInt64 = 16
        /// A non-critical field. A reader that skips the interpreter still gets the digest of the script itself.
        static let interpreter: UInt64 = 70
        /// A non-critical field, which a reader may ignore. The field lets a key be revoked together with its host. Earlier
        /// releases can safely ignore it, because removing a host also revokes the host's known keys individually.
        static let hostKeyID: UInt64 = 72
    }

    /// Returns the canonical encoding that is signed. Empty and absent values are omitted.
    func encodedBody() -> [UInt8] {
        var written = VersionedCBORFields(version: version, unknown: unknown)
        written.known[FieldKey.kind] = .unsigned(kind.rawValue)
        written.known[FieldKey.subject] = .text(identity?.description ?? "spiffe://\(trustDomain)")
        written.known[FieldKey.instance] = instance.map { .bytes($0.bytes) }
        written.known[FieldKey.staticKey] = staticKey.map { .bytes($0.bytes) }
        written.known[FieldKey.signingKey] = .bytes(signingKey.bytes)
        written.known[FieldKey.notBefore] = notBefore.item
        written.known[FieldKey.notAfter] = notAfter.item
        written.known[FieldKey.serial] = .unsigned(serial)
        written.known[FieldKey.issuerKeyID] = .bytes(issuerKeyID)
        writeOptionalFields(&written.known)
        return written.encoded()
    }

    private func writeOptionalFields(_ fields: inout CBORFields) {
        fields[FieldKey.workloadVersion] = workloadVersion.isEmpty ? nil : .text(workloadVersion)
        fields[FieldKey.labels] =
            labels.isEmpty ? nil : .textKeyedMap(labels, as: CBOR.text)
        fields[FieldKey.topics] = topics.isEmpty ? nil : .texts(topics)
        fields[FieldKey.replica] = replica.map { .array([.bytes($0.group), .unsigned(UInt64($0.slot))]) }
        fields[FieldKey.executable] = executable.map {
            .array([.bytes($0.digest), .unsigned($0.attested.rawValue)])
        }
        fields[FieldKey.interpreter] = executable?.interpreter?.item
        fields[FieldKey.names] = names.isEmpty ? nil : .texts(names.map(\.description))
        fields[FieldKey.hostKeyID] = hostKeyID.map { .bytes($0) }
    }

    init(body: [UInt8]) throws(CertificateError) {
        let read: VersionedCBORFields
        do {
            read = try VersionedCBORFields(
                canonical: body, of: "certificate", keys: FieldKey.kind...FieldKey.names,
                later: [FieldKey.interpreter, FieldKey.hostKeyID])
        } catch { throw CertificateError(error) }
        do {
            try self.init(fields: read.known)
            try readInstanceAndStaticKey(read.known)
            try readOptionalFields(read.known)
        } catch { throw CertificateError(error) }
        version = read.version
        unknown = read.unknown
        if let field = firstInvalidField { throw .invalid(field: field) }
        // Require the canonical encoding, so that each value has only one. An explicit empty list, for example, is rejected.
        guard self.encodedBody() == body else { throw .invalid(field: "encoding") }
    }

    /// Decodes the fields that every certificate has.
    private init(fields: CBORFields) throws(CBORError) {
        let (trustDomain, subject) = try CertificateContents.parseSubject(
            try fields.text(FieldKey.subject, "subject"))
        try self.init(
            kind: fields.enumCase(FieldKey.kind, "kind"), trustDomain: trustDomain, subject: subject,
            signingKey: fields.bytes(FieldKey.signingKey, "signing key", as: SigningPublicKey.init),
            notBefore: fields.wallTime(FieldKey.notBefore, "not-before"),
            notAfter: fields.wallTime(FieldKey.notAfter, "not-after"),
            serial: fields.unsigned(FieldKey.serial, "serial"))
        issuerKeyID = try fields.bytes(FieldKey.issuerKeyID, "issuer key id", count: 16)
    }
}

// MARK: - Reading the fields

extension CertificateContents {
    /// Parses a certificate's subject: either an identity, or `spiffe://<trust domain>` for a root, policy key or operator key.
    private static func parseSubject(
        _ text: String
    ) throws(CBORError) -> (trustDomain: String, subject: SPIFFEIdentity.Subject?) {
        let scheme = "spiffe://"
        if text.hasPrefix(scheme), TrustDomain.isValidName(String(text.dropFirst(scheme.count))) {
            return (String(text.dropFirst(scheme.count)), nil)
        }
        guard let identity = try? SPIFFEIdentity(parsing: text) else { throw .unexpected(field: "subject") }
        return (identity.trustDomain, identity.subject)
    }

    private mutating func readInstanceAndStaticKey(_ fields: CBORFields) throws(CBORError) {
        if fields.has(FieldKey.instance) {
            instance = InstanceID(try fields.bytes(FieldKey.instance, "instance", count: 16))
        }
        if fields.has(FieldKey.staticKey) {
            staticKey = X25519PublicKey(try fields.bytes(FieldKey.staticKey, "static key", count: 32))
        }
    }

    private mutating func readOptionalFields(_ fields: CBORFields) throws(CBORError) {
        if fields.has(FieldKey.workloadVersion) {
            workloadVersion = try fields.text(FieldKey.workloadVersion, "workload version")
        }
        if fields.has(FieldKey.labels) {
            labels = try fields.textKeyedMap(FieldKey.labels, "labels", as: \.asText)
        }
        if fields.has(FieldKey.topics) { topics = try fields.texts(FieldKey.topics, "topics") }
        if fields.has(FieldKey.names) {
            names = try fields.texts(FieldKey.names, "names") {
                try IdentityPattern(parsing: $0, namespace: "", trustDomain: nil)
            }
        }
        if let item = fields[FieldKey.replica] {
            let parts = try CBORFields(array: item, of: "replica", count: 2)
            replica = try ReplicaSlotGrant(group: parts.bytes(0, count: 16), slot: parts.integer(1))
        }
        if let item = fields[FieldKey.executable] {
            let parts = try CBORFields(array: item, of: "executable", count: 2)
            executable = try AttestedExecutable(
                digest: parts.bytes(0, count: 32), attested: parts.enumCase(1))
        }
        if fields.has(FieldKey.hostKeyID) {
            hostKeyID = try fields.bytes(FieldKey.hostKeyID, "host's key id", count: 16)
        }
        if let item = fields[FieldKey.interpreter] {
            guard executable != nil else { throw .unexpected(field: "interpreter") }
            executable?.interpreter = try ScriptInterpreter(item)
        }
    }
}

// MARK: - Consistency of the fields

extension CertificateContents {
    /// The name of the first field that is invalid regardless of the signer, or nil if there is none.
    private var firstInvalidField: String? {
        if notBefore >= notAfter { return "not-after" }
        if workloadVersion.utf8.count > Limits.versionBytesMaximum { return "workload version" }
        if labels.count > Limits.certificateListMaximum
            || !labels.allSatisfy({ CertificateContents.isValidLabel($0.key, $0.value) })
        {
            return "labels"
        }
        if topics.count > Limits.certificateListMaximum || !topics.allSatisfy(TopicName.isValidName) {
            return "topics"
        }
        if names.count > Limits.certificateListMaximum { return "names" }
        return fieldInvalidForKind
    }

    package static func isValidLabel(_ name: String, _ value: String) -> Bool {
        (1...Limits.labelBytesMaximum).contains(name.utf8.count)
            && value.utf8.count <= Limits.labelBytesMaximum
    }

    private var fieldInvalidForKind: String? {
        switch (kind, subject) {
        case (.root, nil), (.policy, nil), (.placement, nil), (.issuer, .host), (.leaf, .workload),
            (.host, .host):
            break
        default: return "subject"
        }
        let identifies = kind == .leaf || kind == .host
        if (instance != nil) != identifies { return "instance" }
        if (staticKey != nil) != identifies { return "static key" }
        if !identifies && !topics.isEmpty { return "topics" }
        if kind != .leaf {
            if !workloadVersion.isEmpty { return "workload version" }
            if replica != nil { return "replica" }
            if executable != nil { return "executable" }
        }
        if kind != .issuer && kind != .placement && !names.isEmpty { return "names" }
        if kind != .policy && kind != .placement && hostKeyID != nil { return "host's key id" }
        return nil
    }
}
