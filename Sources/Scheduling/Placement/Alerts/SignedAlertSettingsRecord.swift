// A manager's record in the domain's store. The record contains the public key to which others encrypt data for this manager. It
// also contains the manager's alert settings and alert ledger, encrypted for the other managers. Here, a manager is any host
// whose operator key covers all workload names.
//
//     [ [body, signature], certificate ]
//
// Any host can write to the store, so a record is trusted only by its signature.

import Identity
import Orders
import Primitives
import Workloads

package struct SignedAlertSettingsRecord: Hashable, Sendable {
    package static let keyPrefix = "manager:"

    package let host: String
    /// The version number of this signed record. The number increases each time that the manager writes the record.
    package let revision: UInt64
    package let sealKey: X25519PublicKey
    package let certificate: Certificate
    private let sealed: [UInt8]

    /// Decrypts the alert settings and the log of alert incidents. Returns nil if they aren't encrypted for `reader`, or are malformed.
    package func decrypt(with reader: SealedDataDecryptionKey) -> (
        settings: AlertSettings, ledger: AlertIncidentLog
    )? {
        guard let bytes = reader.decrypt(sealed),
            let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 2),
            let settings = try? AlertSettings(canonical: fields.bytes(0))
        else { return nil }
        return (settings, AlertIncidentLog(fields[1]))
    }

    package static func encodeSigned(
        by manager: ManagerSigningKey, on host: String, revision: UInt64, _ settings: AlertSettings,
        _ ledger: AlertIncidentLog, for readers: [X25519PublicKey], seed: [UInt8]
    ) -> [UInt8] {
        let content = CBOR.array([.bytes(settings.encoded()), ledger.item]).encoded()
        let body = CBOR.array([
            .text(host), .unsigned(revision), .bytes(manager.seal.publicKey.bytes),
            .bytes(MultiRecipientEncryptor(seed: seed).seal(content, for: readers)),
        ])
        return manager.certificate.makeSignedStoreRecord(
            body.encoded(), context: .managerRecord, signedBy: manager.key)
    }

    /// Decodes and verifies a record. Returns nil if it is malformed, or isn't signed by a trusted manager.
    package init?(canonical bytes: [UInt8], _ trust: DeploymentOrderVerifier, at now: WallTime) {
        guard
            let (body, certificate) = trust.verifySignedStoreRecord(bytes, context: .managerRecord, at: now),
            certificate.isManagerCertificate,
            let fields = try? CBORFields(array: CBOR(canonical: body)), let host = fields[0]?.asText,
            let revision = fields[1]?.asCounter, let key = try? X25519PublicKey(fields.bytes(2)),
            let sealed = fields[3]?.asBytes
        else { return nil }
        self.host = host
        self.revision = revision
        sealKey = key
        self.certificate = certificate
        self.sealed = sealed
    }
}

/// The key with which this host signs as a manager. This is the host's operator key, which qualifies if it has rights for all
/// workload names.
package struct ManagerSigningKey: Sendable {
    fileprivate let key: SigningKeyPair
    package let certificate: Certificate
    package let seal: SealedDataDecryptionKey

    package init?(
        _ key: SigningKeyPair, _ certificate: Certificate, _ trust: DeploymentOrderVerifier, at now: WallTime
    ) {
        guard certificate.signingKey == key.publicKey, certificate.isManagerCertificate,
            trust.trustsCertificate(certificate, at: now)
        else { return nil }
        self.key = key
        self.certificate = certificate
        seal = SealedDataDecryptionKey(of: key)
    }
}

extension Certificate {
    fileprivate var isManagerCertificate: Bool {
        contents.kind == .placement && contents.names.contains(.everything)
    }
}
