// The sidecar's certificate: requested at the start, renewed while the workload runs.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension Driver {
    /// Makes new keys each time, so that keys stolen from an old process or certificate don't last. One request at a time: an
    /// issuer that comes back would answer all that waited.
    ///
    /// - Parameter joins: run beside other instances of the name, whatever their configuration.
    func requestCredential(joins: Bool = false) {
        guard !isAskingIssuer else { return }
        isAskingIssuer = true
        if stage == .ready, !isNodeConnected { tellLauncher(.needsNode) }
        let staticKey = X25519KeyPair(secret: .random())
        let signingKey = SigningKeyPair(seed: .random())
        let timeout = stage == .starting ? Limits.firstCertificateTimeout : Limits.certificateTimeout
        issuer.request(
            request(staticKey, signingKey, joins: joins || launch.joins), signedBy: signingKey,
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
            case .failure(.refused) where !joins && (credentials != nil || launch.incarnation > 1):
                // An instance that had a certificate is no newcomer, whatever has started beside it since.
                requestCredential(joins: true)
            case .failure(let failure): notRenewed("\(failure)")
            }
        }
    }

    func request(
        _ staticKey: X25519KeyPair, _ signingKey: SigningKeyPair, joins: Bool
    ) -> IssuerRequest {
        let configuration = core.configuration
        var request = IssuerRequest(
            subject: .workload(workload), isNamed: configuration.isNamed, instance: launch.instance,
            staticKey: staticKey.publicKey, signingKey: signingKey.publicKey,
            workloadVersion: configuration.statedVersion,
            configurationHash: SHA256.hash(configuration.encoded()), joins: joins,
            serves: configuration.isServer,
            executableDigest: launch.executableDigest,
            interpreter: launch.interpreter, replicaSlot: stateSlot?.number)
        request.isKept = isKept
        request.isDraining = drain != nil
        return request
    }

    /// Whether a runner started this launch; the runner gives each of its launches a number.
    var isKept: Bool { getenv(MeshPaths.instanceNumberName) != nil }

    /// An unusable credential is never adopted, at the start or later: the last good one stays.
    func adopt(_ credential: Credential) {
        if let problem = problem(of: credential) {
            return notRenewed(
                "the certificate that this host's issuer gave can't be used: \(problem); see mesh trust show")
        }
        guard network != nil || isGateway else {
            earlyCredential = credential
            return
        }
        if let credentials {
            credentials.renew(credential, at: Now.current().wall)
            for link in links.values { link.renew(credential) }
            counters.renewals += 1
        } else {
            credentials = CredentialSource(credential)
        }
        takeConnections()
        records.renew(credential)
        if core.configuration.records == .required { records.begin() }
        feed(.credential(credential))
        for query in exchange(&earlyQueries, with: []) { feed(query) }
        becomeReady()
    }

    private func takeConnections() {
        guard let credentials else { return }
        do { try peerListener?.use(credentials.firstFlightKeys) } catch { fail("\(error)") }
    }

    private func notRenewed(_ why: String) {
        if stage == .starting { return fail(why) }
        counters.renewalFailures += 1
        feed(.renewalFailed(why))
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
}
