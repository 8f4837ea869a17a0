import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Requests the sidecar's certificate from the issuer at startup, and renews it while the workload runs.
final class CredentialRenewer {
    private let driver: SidecarDriver
    private(set) var credentials: CredentialSource?
    private var isRequestInFlight = false
    private lazy var issuer = IssuerClient(path: driver.paths.issuerSocket, eventLoop: driver.loop)
    /// The first certificate, held until the network namespaces exist. Installing it would admit peers, but without the
    /// namespaces the sidecar can neither detect open ports nor deliver a flow.
    private var pendingCredential: Credential?

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Whether a runner started this instance. A runner sets the instance number in the environment.
    var isManaged: Bool { getenv(MeshPaths.instanceNumberName) != nil }

    var hasValidCertificate: Bool {
        guard let credential = credentials?.current else { return false }
        return Now.current().wall < credential.validUntil
    }

    /// Requests a certificate for newly generated keys, so that stolen keys soon expire. Only one such request is in flight at a
    /// time, because a recovering issuer would respond to every queued request.
    ///
    /// - Parameter joins: whether to run alongside other instances with the same name, even if their configuration differs.
    func requestCredential(allowsConfigMismatch joins: Bool = false) {
        guard !isRequestInFlight else { return }
        isRequestInFlight = true
        if driver.stage == .ready, !driver.node.isConnected { driver.launcher.send(.needsNode) }
        let staticKey = X25519KeyPair(secret: .random())
        let signingKey = SigningKeyPair(seed: .random())
        let timeout = driver.stage == .starting ? Limits.firstCertificateTimeout : Limits.certificateTimeout
        issuer.request(
            makeCertificateRequest(
                staticKey: staticKey, signingKey: signingKey,
                allowsConfigMismatch: joins || driver.launch.joins), signedBy: signingKey,
            timeout: .nanoseconds(Int64(timeout.nanoseconds))
        ) { [unowned self] result in
            isRequestInFlight = false
            switch result {
            case .success(let issued):
                installCredential(
                    Credential(
                        certificate: issued.chain.leaf, chain: [issued.chain.issuer],
                        bundle: issued.bundle, staticKey: staticKey, signingKey: signingKey,
                        policyHead: issued.policyHead, discoveryKey: issued.discoveryKey))
            case .failure(.refused) where !joins && (credentials != nil || driver.launch.incarnation > 1):
                // The issuer has refused an instance that had a certificate before. Retry with the option to run alongside other
                // instances, so that this instance keeps its name even if others have started since.
                requestCredential(allowsConfigMismatch: true)
            case .failure(let failure): handleRenewalFailure(reason: "\(failure)")
            }
        }
    }

    private func makeCertificateRequest(
        staticKey: X25519KeyPair, signingKey: SigningKeyPair, allowsConfigMismatch joins: Bool
    ) -> IssuerRequest {
        let configuration = driver.core.configuration
        var request = IssuerRequest(
            subject: .workload(driver.workload), isNamed: configuration.isNamed,
            instance: driver.launch.instance,
            staticKey: staticKey.publicKey, signingKey: signingKey.publicKey,
            workloadVersion: configuration.effectiveVersion,
            configurationHash: SHA256.hash(configuration.encoded()), joins: joins,
            serves: configuration.isServer,
            executableDigest: driver.launch.executableDigest,
            interpreter: driver.launch.interpreter, replicaSlot: driver.replica.slotNumber)
        request.isKept = isManaged
        request.isDraining = driver.drainer.isDraining
        return request
    }

    /// Validates and installs a credential, or holds it until the network is ready. If it is invalid, the current credential
    /// stays in use.
    private func installCredential(_ credential: Credential) {
        if let problem = validationError(of: credential) {
            return handleRenewalFailure(
                reason: "cannot use the certificate from this host's issuer: \(problem); see mesh trust show")
        }
        guard driver.network != nil || driver.isGateway else {
            pendingCredential = credential
            return
        }
        if let credentials {
            credentials.renew(credential, at: Now.current().wall)
            for link in driver.sessions.links.values { link.renewCredential(credential) }
            driver.counters.renewals += 1
        } else {
            credentials = CredentialSource(credential, pools: driver.sessions.pools)
        }
        startAcceptingPeers()
        driver.recorder.writer.updateCredential(credential)
        if driver.core.configuration.records == .required { driver.recorder.writer.openRecordFileNow() }
        driver.submitToCore(.credential(credential))
        driver.dns.flushPendingQueries()
        driver.reportReadyIfStartupComplete()
    }

    private func startAcceptingPeers() {
        guard let credentials else { return }
        do { try driver.sessions.acceptPeers(using: credentials) } catch {
            driver.logErrorAndFailStartup("\(error)")
        }
    }

    private func handleRenewalFailure(reason why: String) {
        if driver.stage == .starting { return driver.logErrorAndFailStartup(why) }
        driver.counters.renewalFailures += 1
        driver.submitToCore(.renewalFailed(why))
    }

    /// Returns why peers would reject the certificate, or nil if it is acceptable. Checking here reports the error once, instead
    /// of at every peer.
    private func validationError(of credential: Credential) -> String? {
        guard let issuer = credential.chain.first else { return "the issuer's certificate is missing" }
        if let current = credentials?.current.bundle {
            guard credential.bundle.id == current.id else { return "it belongs to another trust domain" }
            guard credential.bundle.sequence >= current.sequence else {
                return "trust bundle \(credential.bundle.sequence) is older than"
                    + " the current bundle \(current.sequence)"
            }
        }
        do {
            let chain = CertificateChain(leaf: credential.certificate, issuer: issuer)
            _ = try credential.bundle.verify(chain, at: Now.current().wall, skew: .seconds(0))
            return nil
        } catch { return "\(error)" }
    }

    func installPendingCredential() {
        if let credential = pendingCredential.take() { installCredential(credential) }
    }

    func reportDrainingToIssuer(then done: @escaping () -> Void) {
        let key = SigningKeyPair(seed: .random())
        // The purpose of this certificate request is only to tell the issuer that the instance is draining. The response is
        // ignored, and the current certificate stays in use.
        issuer.request(
            makeCertificateRequest(
                staticKey: X25519KeyPair(secret: .random()), signingKey: key, allowsConfigMismatch: true),
            signedBy: key,
            timeout: .seconds(1)
        ) { _ in done() }
    }
}
