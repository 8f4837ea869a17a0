// A signed change to a domain's set of managers (the hosts that have their own root key).
//
// Each statement is self-contained, so that a host that was offline can accept the missed ones in any order. `ManagerRoster`
// decides which statements are valid.

import Primitives

package struct ManagerChangeStatement: Hashable, Sendable {
    package enum Kind: UInt64, Hashable, Sendable {
        /// The host becomes a manager, which may deploy, invite and remove hosts. The domain trusts the host's root certificate.
        case admission = 1
        /// The host may become a manager once no existing manager answers. Until then, the host's root certificate has no authority.
        case standby = 2
        /// The host makes itself a manager. The host signs this statement with its own root key.
        case takeover = 3
        /// The domain stops trusting the root certificate. Of the keys that this root has certified, only those in `kept` stay valid.
        case removal = 4
    }

    package let kind: Kind
    /// The root certificate of the host whose role as manager this statement changes.
    package let root: Certificate
    /// `host` is the name of the host that owns the certificate `root`. `hostKeyID` is the key id of that host's own certificate
    /// authority (its issuer).
    package let host: String
    package let hostKeyID: [UInt8]
    /// For a statement that removes a root certificate: the ids of the keys and of other statements that stay valid afterwards.
    package let kept: Set<[UInt8]>
    /// The id of the root key that signed this statement.
    package let signer: [UInt8]
    /// The id of the public key in the certificate `root`.
    package let subject: [UInt8]
    package let id: [UInt8]
    package let encoded: [UInt8]
    private let signed: SignedBytes

    private enum FieldKey {
        static let kind: UInt64 = 2
        static let root: UInt64 = 3
        static let host: UInt64 = 4
        static let hostKeyID: UInt64 = 5
        static let signer: UInt64 = 6
        static let kept: UInt64 = 7
    }

    package init(
        _ kind: Kind, root: Certificate, host: String, hostKeyID: [UInt8], kept: Set<[UInt8]> = [],
        signedBy key: SigningKeyPair
    ) throws(CertificateError) {
        var written = VersionedCBORFields()
        written.known[FieldKey.kind] = .unsigned(kind.rawValue)
        written.known[FieldKey.root] = .bytes(root.encoded)
        written.known[FieldKey.host] = .text(host)
        written.known[FieldKey.hostKeyID] = .bytes(hostKeyID)
        written.known[FieldKey.signer] = .bytes(key.publicKey.keyID)
        written.known[FieldKey.kept] = .bytes(kept.sorted { $0.lexicographicallyPrecedes($1) }.flatMap { $0 })
        let signed = SignedBytes(body: written.encoded(), context: .managerStatement, signedBy: key)
        try self.init(canonical: signed.encoded())
    }

    /// Decodes a statement and validates its format, but doesn't verify any signature.
    package init(canonical bytes: [UInt8]) throws(CertificateError) {
        guard bytes.count <= Limits.managerStatementBytesMaximum else { throw .tooLong(bytes.count) }
        do { signed = try SignedBytes(canonical: bytes) } catch { throw CertificateError(error) }
        let fields: CBORFields
        do {
            fields = try VersionedCBORFields(
                canonical: signed.body, of: "statement", keys: FieldKey.kind...FieldKey.kept
            )
            .known
        } catch { throw CertificateError(error) }
        let (rootBytes, keptBytes, number): ([UInt8], [UInt8], UInt64)
        do {
            number = try fields.unsigned(FieldKey.kind, "kind")
            rootBytes = try fields.bytes(FieldKey.root, "root")
            host = try fields.text(FieldKey.host, "host")
            hostKeyID = try fields.bytes(FieldKey.hostKeyID, "host's key id", count: 16)
            signer = try fields.bytes(FieldKey.signer, "signer", count: 16)
            keptBytes = try fields.bytes(FieldKey.kept, "kept keys")
        } catch { throw CertificateError(error) }
        root = try Certificate(canonical: rootBytes)
        guard let kind = Kind(rawValue: number), root.kind == .root, WorkloadName.isDNSLabel(host),
            keptBytes.count % 16 == 0, kind == .removal || keptBytes.isEmpty
        else { throw .invalid(field: "statement") }
        self.kind = kind
        kept = Set(stride(from: 0, to: keptBytes.count, by: 16).map { Array(keptBytes[$0..<($0 + 16)]) })
        subject = root.signingKey.keyID
        id = Array(SHA256.hash(signed.body).prefix(16))
        encoded = bytes
    }

    func isSigned(by key: SigningPublicKey) -> Bool {
        signed.isValid(context: .managerStatement, signedBy: key) && root.isSigned(by: root.signingKey)
    }

    /// Whether this statement makes the domain trust the certificate `root`.
    var admitsRoot: Bool { kind == .admission || kind == .takeover }

    /// The first 80 bits of the key id of `root`, in hexadecimal. When a host has made itself a manager, a person confirms that
    /// by entering this code on the other hosts.
    package var confirmationCode: String { subject.prefix(10).hex }
}

extension Limits {
    /// The maximum size of a `ManagerChangeStatement`, chosen so that a statement fits into one encrypted message between two nodes.
    package static let managerStatementBytesMaximum = 4_000
    /// The maximum number of keys and statements that can stay valid when a manager's root certificate is removed; see `kept`.
    package static let managerKeptMaximum = 200
}
