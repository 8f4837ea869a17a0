import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// The listener's state machines alone: slots, first flights, sessions. Everything runs on one thread and in
/// real time, so that an honest handshake waits for the unauthenticated peers before it, as at the acceptor.
struct StateMachineFlood {
    let rate: Int
    let seconds: Int

    private static let interval: UInt64 = 10_000_000

    func run() -> Never {
        let domain = BenchDomain()
        let web = domain.credential("web")
        let client = domain.credential("client")
        let source = CredentialSource(web)
        let target = domain.target(web)
        let flights = StateMachineFlood.bogus(1_000, target, client)
        var slots = PendingHandshakeLimiter<Int>()
        var gate = FirstHandshakeMessageFilter(source.firstFlightKeys)
        var (waits, outsiders): ([UInt64], Int) = ([], 0)
        _ = Self.honest(&gate, source, target, client)
        let before = StateMachineFlood.residentBytes()
        let begin = Now.current().monotonic
        let end = UInt64(seconds) * 1_000_000_000
        while true {
            let now = Now.current()
            let passed = (now.monotonic - begin).nanoseconds
            guard passed < end else { break }
            // The unauthenticated peers that have arrived by now, before the honest one that is due.
            while UInt64(outsiders) * 1_000_000_000 < passed * UInt64(rate) {
                outsider(outsiders, flights[outsiders % flights.count], &gate, &slots)
                outsiders += 1
            }
            let due = UInt64(waits.count) * StateMachineFlood.interval
            if due <= passed {
                guard Self.honest(&gate, source, target, client) != nil else {
                    fatalError("an honest handshake failed")
                }
                waits.append((Now.current().monotonic - begin).nanoseconds - due)
            }
        }
        let after = StateMachineFlood.residentBytes()
        waits.sort()
        print(
            "bogus/s \(outsiders / seconds), honest \(waits.count), p50 \(waits[waits.count / 2] / 1_000) us,"
                + " p99 \(waits[waits.count * 99 / 100] / 1_000) us, memory +\(max(0, after - before) / 1024) KiB"
        )
        exit(0)
    }

    private func outsider(
        _ number: Int, _ flight: [UInt8], _ gate: inout FirstHandshakeMessageFilter,
        _ slots: inout PendingHandshakeLimiter<Int>
    ) {
        let now = Now.current().monotonic
        let source = ConnectionSource(IPAddress(v4: 0x0A00_0000 + UInt32(number % 5_000)))
        guard slots.consumeRateLimitToken(source, at: now) else { return }
        // Every eighth peer says nothing, and keeps its slot until it is pushed out.
        guard number % 8 != 0 else {
            _ = slots.addConnectionAwaitingFirstMessage(number, from: source, at: now)
            return
        }
        let verdict = flight.withUnsafeBytes { gate.checkFirstMessage($0) }
        precondition(verdict == .refused, "a bogus first flight was answered")
    }

    /// The caller's session; nil where the handshake has failed.
    static func honest(
        _ gate: inout FirstHandshakeMessageFilter, _ source: CredentialSource, _ target: PeerDialTarget,
        _ credential: Credential, _ hybrid: HybridKeyAgreement = .off
    ) -> Session? {
        func ephemeral() -> X25519KeyPair { X25519KeyPair(secret: .random()) }
        let now = Now.current()
        guard
            let caller = try? Session(
                dialling: target, credential: credential, hybrid: hybrid, makeEphemeral: ephemeral, at: now)
        else { return nil }
        let callee = Session(accepting: source, hybrid: hybrid, makeEphemeral: ephemeral, at: now)
        guard pass(caller, callee, now, by: { gate.checkFirstMessage($0) == .passes }),
            pass(callee, caller, now), pass(caller, callee, now)
        else { return nil }
        return caller.isEstablished && callee.isEstablished ? caller : nil
    }

    private static func pass(
        _ sender: Session, _ receiver: Session, _ now: Now,
        by isRight: (UnsafeRawBufferPointer) -> Bool = { _ in true }
    ) -> Bool {
        var bytes = [UInt8](repeating: 0, count: sender.flushByteCount)
        guard let size = try? bytes.withUnsafeMutableBytes({ try sender.flush(into: $0) }) else {
            return false
        }
        guard bytes[..<size].withUnsafeBytes(isRight) else { return false }
        var out = [UInt8](repeating: 0, count: size)
        var at = 0
        // The last message of the handshake may have records behind it.
        while at < size {
            let taken = bytes[at..<size].withUnsafeBytes { rest -> Int? in
                guard let unit = try? receiver.nextMessageByteCount(rest), unit <= rest.count else {
                    return nil
                }
                let bytes = UnsafeRawBufferPointer(rebasing: rest[..<unit])
                return out.withUnsafeMutableBytes {
                    (try? receiver.receiveHandshakeMessageOrRecord(bytes, into: $0, at: now)) == nil
                        ? nil : unit
                }
            }
            guard let taken else { return false }
            at += taken
        }
        return true
    }

    /// First flights of the right form and for the right domain, with random message and tag.
    private static func bogus(_ count: Int, _ target: PeerDialTarget, _ credential: Credential) -> [[UInt8]] {
        let preamble = HandshakePreamble(
            pattern: .xk, offered: 1...1, chosen: 1, domain: credential.bundle.id, topic: target.topic)
        return (0..<count).map { _ in
            let message = (0..<48).map { _ in UInt8.random(in: 0...255) }
            return InitialHandshakePacket.encode(preamble, message: message, key: [UInt8.random(in: 0...255)])
        }
    }

    private static func residentBytes() -> Int {
        guard let file = fopen("/proc/self/statm", "r") else { return 0 }
        defer { fclose(file) }
        var line = [CChar](repeating: 0, count: 256)
        guard fgets(&line, Int32(line.count), file) != nil else { return 0 }
        let text = String(decoding: line.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        return (text.split(separator: " ").dropFirst().first.flatMap { Int($0) } ?? 0) * 4_096
    }
}

/// A trust domain with a root, an issuer, and leaves of any name.
struct BenchDomain {
    private let bundle: TrustBundle
    private let issuer: Certificate
    private let issuerKey = SigningKeyPair(seed: .random())
    private let now = Now.current().wall.seconds

    init() {
        let rootKey = SigningKeyPair(seed: .random())
        let begin = WallTime(seconds: now - 86_400)
        let end = WallTime(seconds: now + 864_000)
        let root = try! CertificateContents(
            kind: .root, trustDomain: "bench.test", subject: nil, signingKey: rootKey.publicKey,
            notBefore: begin, notAfter: end, serial: 1
        ).signed(by: rootKey)
        var contents = CertificateContents(
            kind: .issuer, trustDomain: "bench.test", subject: .host("one"), signingKey: issuerKey.publicKey,
            notBefore: begin, notAfter: end, serial: 2)
        contents.names = [IdentityPattern(namespace: .any, name: .any)]
        issuer = try! contents.signed(by: rootKey)
        bundle = try! TrustBundle(firstOf: "bench.test", roots: [root])
    }

    func name(_ name: String) -> WorkloadName { try! WorkloadName(namespace: "default", name: name) }

    func target(_ web: Credential) -> PeerDialTarget {
        PeerDialTarget(
            endpoints: [], staticKey: web.staticKey.publicKey, workload: name("web"),
            topic: TopicID([UInt8](repeating: 3, count: 16))!, versions: 1...1)
    }

    func credential(_ workload: String) -> Credential {
        let staticKey = X25519KeyPair(secret: .random())
        let signingKey = SigningKeyPair(seed: .random())
        var contents = CertificateContents(
            kind: .leaf, trustDomain: "bench.test", subject: .workload(name(workload)),
            signingKey: signingKey.publicKey, notBefore: WallTime(seconds: now - 300),
            notAfter: WallTime(seconds: now + 3_600), serial: 10)
        contents.instance = InstanceID([UInt8](repeating: 1, count: 16))
        contents.staticKey = staticKey.publicKey
        return Credential(
            certificate: try! contents.signed(by: issuerKey), chain: [issuer], bundle: bundle,
            staticKey: staticKey, signingKey: signingKey, policyHead: .initial(of: bundle.id),
            discoveryKey: DiscoveryKey([UInt8](repeating: 9, count: 32))!)
    }
}
