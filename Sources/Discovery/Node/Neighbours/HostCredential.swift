// The node's own certificate: its host's, from this host's issuer, renewed at half its life.

import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SystemIO
import Transport
import Workloads

/// On one event loop.
final class HostCredential {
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

    /// - Parameter arrived: called with each new one.
    init(
        _ paths: MeshPaths, logger: Logger, on eventLoop: any EventLoop,
        arrived: @escaping (Credential) -> Void
    ) {
        self.paths = paths
        self.logger = logger
        self.eventLoop = eventLoop
        self.arrived = arrived
        client = IssuerClient(path: paths.issuerSocket, eventLoop: eventLoop)
        instance = InstanceID(HostCredential.random(16))!
    }

    /// Asks, and goes on asking. The issuer may just be making the domain.
    func renew() {
        guard let host = hostName() else { return retry("the issuer has no certificate yet") }
        let staticKey = X25519KeyPair(secret: .random())
        let signingKey = SigningKeyPair(seed: .random())
        let request = IssuerRequest(
            subject: .host(host), isNamed: true, instance: instance, staticKey: staticKey.publicKey,
            signingKey: signingKey.publicKey, workloadVersion: "",
            configurationHash: [UInt8](repeating: 0, count: 32), joins: true, serves: false,
            executableDigest: nil)
        client.request(request, signedBy: signingKey) { [unowned self] result in
            switch result {
            case .failure(let error): retry("\(error)")
            case .success(let issued):
                take(
                    Credential(
                        certificate: issued.chain.leaf, chain: [issued.chain.issuer],
                        bundle: issued.bundle, staticKey: staticKey, signingKey: signingKey,
                        policyHead: issued.policyHead, discoveryKey: issued.discoveryKey))
            }
        }
    }

    private func take(_ credential: Credential) {
        delay = Limits.seedDelayMinimum
        lastProblem = ""
        current = credential
        watch(credential.life)
        arrived(credential)
    }

    /// No timer follows a step of the wall clock, or a sleep, so the clock is read again and again.
    private func watch(_ life: CertificateLifetime) {
        let left: MonotonicTime.Duration = Now.current().wall.duration(until: life.half)
        later(min(max(left, life.retry), HostCredential.lookInterval)) {
            let now: WallTime = Now.current().wall
            if now >= life.renewal(at: now) { self.renew() } else { self.watch(life) }
        }
    }

    private func retry(_ problem: String) {
        if problem != lastProblem { logger.notice("cannot get a host certificate: \(problem)") }
        lastProblem = problem
        later(delay, renew)
        delay = min(delay * 2, HostCredential.lookInterval)
    }

    private func later(_ duration: MonotonicTime.Duration, _ task: @escaping () -> Void) {
        timer?.cancel()
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds)), task)
    }

    /// The host name that this host's issuer may name.
    private func hostName() -> String? {
        let bytes = try? FileBytes.readPrivate(
            paths.issuerCertificateFile, limit: Limits.certificateBytesMaximum)
        guard let bytes, let certificate = try? Certificate(canonical: bytes),
            case .host(let host)? = certificate.subject
        else { return nil }
        return host
    }

    static func ephemeral() -> X25519KeyPair { X25519KeyPair(secret: .random()) }

    /// Bytes of the kernel's randomness.
    static func random(_ count: Int) -> [UInt8] {
        var generator = SystemRandomNumberGenerator()
        return (0..<count).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
    }
}
