import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Handles `GET /identity`, `GET /certificates` and `POST /renew`, which concern the certificates of this sidecar and its peers.
struct IdentityHandler {
    let driver: SidecarDriver

    func identityResponse() -> AdminResponse {
        guard let source = driver.identity.credentials else {
            return .text(503, "no certificate has been issued yet")
        }
        let credential = source.current
        let now = Now.current()
        return .json { json in
            json.member("identity", credential.certificate.identity?.description)
            json.member("workload", driver.workload.description)
            json.member("instance", driver.launch.instance.description)
            json.member("trust_domain", credential.bundle.trustDomain)
            json.member("trust_domain_id", credential.bundle.id.description)
            json.member("bundle", credential.bundle.sequence)
            json.member("serial", credential.certificate.serial)
            json.member("chain", array: Self.certificateChain(of: credential)) { writer, certificate in
                writer.writeObject { Self.writeCertificate(certificate, at: now.wall, to: &$0) }
            }
            json.member("bundle_roots", strings: credential.bundle.roots.map { $0.signingKey.keyID.hex })
            Self.writeExecutable(credential.certificate.executable, to: &json)
            writeRenewal(of: credential, at: now, to: &json)
            json.member("replaced_keys", array: source.replaced) { writer, old in
                writer.writeObject {
                    $0.member("static_key", hex: old.staticKey.publicKey.bytes)
                    $0.member("not_after", old.certificate.notAfter.rfc3339)
                }
            }
            json.member("peers", array: driver.core.sessions.filter { $0.peer.pool == nil }) { writer, peer in
                writer.writeObject { Self.writePeer(peer.peer, bundleSequence: peer.bundle, to: &$0) }
            }
        }
    }

    /// Returns the leaf, issuer and root certificates, in that order.
    static func certificateChain(of credential: Credential) -> [Certificate] {
        let issuer = credential.chain.prefix(1)
        let root = credential.bundle.roots.filter { $0.signingKey.keyID == issuer.first?.issuerKeyID }
        return [credential.certificate] + issuer + root
    }

    private func writeRenewal(of credential: Credential, at now: Now, to json: inout JSONWriter) {
        let next = max(credential.lifetime.renewalTime(at: now.wall), now.wall)
        json.member("valid_until", credential.validUntil.rfc3339)
        json.member("next_renewal", next.rfc3339)
        json.member("renewals", driver.counters.renewals)
        json.member("renewal_failures", driver.counters.renewalFailures)
        json.member("renewal_overdue", driver.core.isRenewalOverdue(at: now.wall))
        json.member("renewal_problem", driver.core.renewalProblem)
    }

    private static func writeCertificate(
        _ certificate: Certificate, at now: WallTime, to json: inout JSONWriter
    ) {
        let life = CertificateLifetime(of: certificate)
        json.member("kind", "\(certificate.kind)")
        json.member("identity", certificate.identity?.description)
        json.member("key_id", hex: certificate.signingKey.keyID)
        if let key = certificate.contents.staticKey { json.member("static_key", hex: key.bytes) }
        json.member("issuer_key_id", hex: certificate.issuerKeyID)
        json.member("serial", certificate.serial)
        json.member("not_before", certificate.notBefore.rfc3339)
        json.member("not_after", certificate.notAfter.rfc3339)
        // Omit the renewal status for a root certificate, because a root is replaced by a new one instead of being renewed.
        guard certificate.kind != .root else { return }
        json.member("life_used_percent", life.percentUsed(at: now))
        json.member("overdue", life.isRenewalOverdue(at: now))
    }

    private static func writeExecutable(
        _ executable: CertificateContents.AttestedExecutable?, to json: inout JSONWriter
    ) {
        guard let executable else { return json.member("executable", nil) }
        json.member("executable") { json in
            json.member("sha256", hex: executable.digest)
            json.member("attested", executable.attested.name)
            json.member("interpreter", executable.interpreter?.path)
            if let script = executable.interpreter { json.member("interpreter_sha256", hex: script.digest) }
        }
    }

    private static func writePeer(
        _ peer: SessionPeer, bundleSequence bundle: UInt64?, to json: inout JSONWriter
    ) {
        json.member("identity", peer.certificate.identity?.description)
        json.member("serial", peer.certificate.serial)
        if let bundle { json.member("bundle", bundle) } else { json.member("bundle", nil) }
        json.member("valid_until", peer.validUntil.rfc3339)
        json.member("issuer_key_id", hex: peer.certificate.issuerKeyID)
        json.member("root_key_id", hex: peer.issuer.issuerKeyID)
    }

    /// Handles `POST /renew` by starting a certificate renewal. The client sees the new serial number in `/identity` once it completes.
    func startCertificateRenewal() -> AdminResponse {
        guard let serial = driver.identity.credentials?.current.certificate.serial else {
            return .text(503, "no certificate has been issued yet")
        }
        driver.identity.requestCredential()
        return .json {
            $0.member("serial", serial)
            $0.member("renewal_failures", driver.counters.renewalFailures)
        }
    }

    /// Returns the certificates of this workload and its peers, for commands such as `mesh policy test`. No private keys are included.
    func certificatesResponse() -> AdminResponse {
        .json { json in
            json.member("leaf", hex: driver.identity.credentials?.current.certificate.encoded)
            // Readers take these certificates for the local domain's, so those of other pools are omitted.
            let peers: [SessionPeer] = driver.sessions.links.values.compactMap(\.peer).filter {
                $0.pool == nil
            }
            json.member("peers", array: peers.map(\.certificate)) {
                writer, leaf in
                writer.writeObject { $0.member("leaf", hex: leaf.encoded) }
            }
        }
    }
}

extension CertificateContents.AttestedExecutable.Attestation {
    var name: String {
        switch self {
        case .own: "self"
        case .issuer: "issuer"
        }
    }
}
