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
    private let driver: Driver
    private(set) var credentials: CredentialSource?
    private var isAskingIssuer = false
    private lazy var issuer = IssuerClient(path: driver.paths.issuerSocket, eventLoop: driver.loop)
    /// The first certificate waits for the namespaces. With it peers come, and until then the sidecar can neither see
    /// which ports are open nor deliver a flow.
    private var earlyCredential: Credential?

    init(_ driver: Driver) { self.driver = driver }

    /// Whether a runner started this launch; the runner gives each of its launches a number.
    var isKept: Bool { getenv(MeshPaths.instanceNumberName) != nil }

    var isCertified: Bool {
        guard let credential = credentials?.current else { return false }
        return Now.current().wall < credential.validUntil
    }

    /// Makes new keys each time, so that keys stolen from an old process or certificate don't last. One request at a time: an
    /// issuer that comes back would answer all that waited.
    ///
    /// - Parameter joins: run beside other instances of the name, whatever their configuration.
    func requestCredential(joins: Bool = false) {
        guard !isAskingIssuer else { return }
        isAskingIssuer = true
        if driver.stage == .ready, !driver.node.isNodeConnected { driver.launcher.tellLauncher(.needsNode) }
        let staticKey = X25519KeyPair(secret: .random())
        let signingKey = SigningKeyPair(seed: .random())
        let timeout = driver.stage == .starting ? Limits.firstCertificateTimeout : Limits.certificateTimeout
        issuer.request(
            request(staticKey, signingKey, joins: joins || driver.launch.joins), signedBy: signingKey,
            timeout: .nanoseconds(Int64(timeout.nanoseconds))
        ) { [unowned self] result in
            isAskingIssuer = false
            switch result {
            case .success(let issued):
                adopt(
                    Credential(
                        certificate: issued.chain.leaf, chain: [issued.chain.issuer],
                        bundle: issued.bundle, staticKey: staticKey, signingKey: signingKey,
                        policyHead: issued.policyHead, discoveryKey: issued.discoveryKey))
            case .failure(.refused) where !joins && (credentials != nil || driver.launch.incarnation > 1):
                // An instance that had a certificate is no newcomer, whatever has started beside it since.
                requestCredential(joins: true)
            case .failure(let failure): notRenewed("\(failure)")
            }
        }
    }

    private func request(
        _ staticKey: X25519KeyPair, _ signingKey: SigningKeyPair, joins: Bool
    ) -> IssuerRequest {
        let configuration = driver.core.configuration
        var request = IssuerRequest(
            subject: .workload(driver.workload), isNamed: configuration.isNamed,
            instance: driver.launch.instance,
            staticKey: staticKey.publicKey, signingKey: signingKey.publicKey,
            workloadVersion: configuration.statedVersion,
            configurationHash: SHA256.hash(configuration.encoded()), joins: joins,
            serves: configuration.isServer,
            executableDigest: driver.launch.executableDigest,
            interpreter: driver.launch.interpreter, replicaSlot: driver.replica.slotNumber)
        request.isKept = isKept
        request.isDraining = driver.drainer.isDraining
        return request
    }

    /// An unusable credential is never adopted, at the start or later: the last good one stays.
    private func adopt(_ credential: Credential) {
        if let problem = problem(of: credential) {
            return notRenewed(
                "the certificate that this host's issuer gave can't be used: \(problem); see mesh trust show")
        }
        guard driver.network != nil || driver.isGateway else {
            earlyCredential = credential
            return
        }
        if let credentials {
            credentials.renew(credential, at: Now.current().wall)
            for link in driver.sessions.links.values { link.renew(credential) }
            driver.counters.renewals += 1
        } else {
            credentials = CredentialSource(credential)
        }
        takeConnections()
        driver.recorder.records.renew(credential)
        if driver.core.configuration.records == .required { driver.recorder.records.begin() }
        driver.feed(.credential(credential))
        driver.dns.flushPendingQueries()
        driver.becomeReady()
    }

    private func takeConnections() {
        guard let credentials else { return }
        do { try driver.sessions.acceptPeers(using: credentials) } catch { driver.fail("\(error)") }
    }

    private func notRenewed(_ why: String) {
        if driver.stage == .starting { return driver.fail(why) }
        driver.counters.renewalFailures += 1
        driver.feed(.renewalFailed(why))
    }

    /// Why peers with this clock, or with a later trust bundle, would reject the certificate. That is better reported here than
    /// by each peer.
    private func problem(of credential: Credential) -> String? {
        guard let issuer = credential.chain.first else { return "it comes without its issuer's" }
        if let current = credentials?.current.bundle {
            guard credential.bundle.id == current.id else { return "it is of another trust domain" }
            guard credential.bundle.sequence >= current.sequence else {
                return "its trust bundle, number \(credential.bundle.sequence), is older than"
                    + " \(current.sequence), which is in force here"
            }
        }
        do {
            let chain = CertificateChain(leaf: credential.certificate, issuer: issuer)
            _ = try credential.bundle.verify(chain, at: Now.current().wall, skew: .seconds(0))
            return nil
        } catch { return "\(error)" }
    }

    func adoptPendingCredential() { if let credential = earlyCredential.take() { adopt(credential) } }

    func reportDraining(then done: @escaping () -> Void) {
        let key = SigningKeyPair(seed: .random())
        // The request only tells the issuer that this instance drains. Its current certificate stays in use.
        issuer.request(
            request(X25519KeyPair(secret: .random()), key, joins: true), signedBy: key, timeout: .seconds(1)
        ) { _ in done() }
    }
}
