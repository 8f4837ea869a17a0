// The node's own host certificate, which this host's issuer signs and which is renewed at half of its lifetime.

import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SystemIO
import Transport
import Workloads

/// Obtains and renews the node's host certificate. Must be used on one event loop.
final class HostCredentialRenewer {
    private static let lookInterval = MonotonicTime.Duration.seconds(3)

    private(set) var current: Credential?
    private let paths: MeshPaths
    private let eventLoop: any EventLoop
    private let logger: Logger
    private let client: IssuerClient
    private let instance: InstanceID
    private let arrived: (Credential) -> Void
    private var delay = Limits.seedDelayMinimum
    private var lastProblem = ""
    private var timer: Scheduled<Void>?

    /// Creates the object without requesting a certificate yet.
    ///
    /// - Parameter arrived: called with each new credential.
    init(
        _ paths: MeshPaths, logger: Logger, on eventLoop: any EventLoop,
        arrived: @escaping (Credential) -> Void
    ) {
        self.paths = paths
        self.logger = logger
        self.eventLoop = eventLoop
        self.arrived = arrived
        client = IssuerClient(path: paths.issuerSocket, eventLoop: eventLoop)
        instance = InstanceID(HostCredentialRenewer.randomBytes(16))!
    }

    /// Requests a certificate, and retries until that succeeds, because the issuer may still be creating the domain.
    func renew() {
        guard let host = hostName() else { return scheduleRetry("the issuer has no certificate yet") }
        let staticKey = X25519KeyPair(secret: .random())
        let signingKey = SigningKeyPair(seed: .random())
        let request = IssuerRequest(
            subject: .host(host), isNamed: true, instance: instance, staticKey: staticKey.publicKey,
            signingKey: signingKey.publicKey, workloadVersion: "",
            configurationHash: [UInt8](repeating: 0, count: 32), joins: true, serves: false,
            executableDigest: nil)
        client.request(request, signedBy: signingKey) { [unowned self] result in
            switch result {
            case .failure(let error): scheduleRetry("\(error)")
            case .success(let issued):
                installCredential(
                    Credential(
                        certificate: issued.chain.leaf, chain: [issued.chain.issuer],
                        bundle: issued.bundle, staticKey: staticKey, signingKey: signingKey,
                        policyHead: issued.policyHead, discoveryKey: issued.discoveryKey))
            }
        }
    }

    private func installCredential(_ credential: Credential) {
        delay = Limits.seedDelayMinimum
        lastProblem = ""
        current = credential
        scheduleRenewalCheck(credential.lifetime)
        arrived(credential)
    }

    /// Polls the wall clock until renewal is due, because timers don't follow clock jumps or a system suspend.
    private func scheduleRenewalCheck(_ life: CertificateLifetime) {
        let left: MonotonicTime.Duration = Now.current().wall.duration(until: life.midpoint)
        schedule(min(max(left, life.retryDelay), HostCredentialRenewer.lookInterval)) {
            let now: WallTime = Now.current().wall
            if now >= life.renewalTime(at: now) { self.renew() } else { self.scheduleRenewalCheck(life) }
        }
    }

    private func scheduleRetry(_ problem: String) {
        if problem != lastProblem { logger.notice("cannot get a host certificate: \(problem)") }
        lastProblem = problem
        schedule(delay, renew)
        delay = min(delay * 2, HostCredentialRenewer.lookInterval)
    }

    private func schedule(_ duration: MonotonicTime.Duration, _ task: @escaping () -> Void) {
        timer?.cancel()
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds)), task)
    }

    /// Returns the host name in the certificate of this host's issuer, or nil if there is none yet.
    private func hostName() -> String? {
        let bytes = try? FileBytes.readPrivate(
            paths.issuerCertificateFile, limit: Limits.certificateBytesMaximum)
        guard let bytes, let certificate = try? Certificate(canonical: bytes),
            case .host(let host)? = certificate.subject
        else { return nil }
        return host
    }

    static func makeEphemeralKey() -> X25519KeyPair { X25519KeyPair(secret: .random()) }

    /// Returns `count` bytes from the system's random number generator.
    static func randomBytes(_ count: Int) -> [UInt8] {
        var generator = SystemRandomNumberGenerator()
        return (0..<count).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
    }
}
