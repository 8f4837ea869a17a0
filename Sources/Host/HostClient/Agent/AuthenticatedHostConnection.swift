// An authenticated connection between two hosts. Each host knows which workloads the other host may run and operate.
//
// Theory of operation
//
//   The connection runs inside a session between two sidecars. Any host may name a workload `mesh/…`, so that session proves only
//   membership in the domain. The two hosts therefore run a Noise NN handshake inside the session. Each host signs the handshake
//   hash with its issuer key, and with its operator key if it has one. The certificates of these keys list the workloads whose
//   data the host may store or make decisions about.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// The host at the other end of an `AuthenticatedHostConnection`: its name, and the workloads that its certificates let it run or
/// operate.
package struct AuthenticatedHost {
    package let host: String
    package let runs: [IdentityPattern]
    package var operates: [IdentityPattern] = []

    package func mayRunAll(_ workloads: [String]) -> Bool {
        AuthenticatedHost.patternsMatchAll(runs, workloads)
    }
    package func mayOperateAll(_ workloads: [String]) -> Bool {
        AuthenticatedHost.patternsMatchAll(operates, workloads)
    }

    private static func patternsMatchAll(_ patterns: [IdentityPattern], _ workloads: [String]) -> Bool {
        !workloads.isEmpty
            && workloads.allSatisfy { text in
                (try? WorkloadName(argument: text)).map { name in patterns.contains { $0.matches(name) } }
                    ?? false
            }
    }

    /// Creates a peer from a host's issuer certificate. Fails unless the domain currently trusts that certificate.
    init?(issuer: Certificate, _ bundle: TrustBundle, revoked: Set<[UInt8]>, at now: WallTime) {
        guard issuer.kind == .issuer, case .host(let host)? = issuer.subject,
            issuer.trustDomain == bundle.trustDomain, now < issuer.notAfter,
            bundle.signingRoot(of: issuer) != nil,
            !issuer.revocableKeyIDs.contains(where: { revoked.contains($0) })
        else { return nil }
        self.host = host
        runs = issuer.contents.names
    }

    /// Returns this host, as its own issuer certificate describes it.
    package static func localHost(_ paths: MeshPaths) -> AuthenticatedHost? {
        guard let files = try? StoredTrustState(paths), let issuer = files.issuer else { return nil }
        return AuthenticatedHost(issuer: issuer, files.bundle, revoked: [], at: KeyFiles.nowInWholeSeconds())
    }
}

package final class AuthenticatedHostConnection {
    private static let pattern = HandshakePattern(name: "NN", messages: [[.e], [.e, .ee]])
    private static let recordBytes = 60_000
    /// The timeout for a response. It is long because the peer may copy or sync a whole volume before it responds.
    package static let workSeconds = 3_600
    package static let silenceSeconds = 20

    package private(set) var stream: FramedStream
    package private(set) var peer: AuthenticatedHost!
    private var transport: NoiseTransportKeys
    /// A reference to the helper workload whose sidecar carries this connection. The reference keeps that workload running.
    private var carrier: AnyObject?
    private let isCaller: Bool
    /// The peer's verified certificates: first the issuer certificate, then the operator key's certificate.
    private var proved: [Certificate] = []

    /// Connects to `host` through a helper workload's sidecar. A child process of this host's agent uses the agent's shared
    /// helper (`AgentOutboundDialer`) if it can. Otherwise a helper is started just for this connection.
    package convenience init(to host: String, _ paths: MeshPaths) throws {
        let loan = AgentOutboundDialer.SharedWorkloadHandle(for: host)
        var isConnected: Bool = false
        defer { if !isConnected { loan?.reportFailure() } }
        if let connection = try loan?.dial() {
            try self.init(connection, to: host, paths)
            carrier = loan
        } else {
            let socket = try HostAgentSocketProvider(calling: [host], paths)
            try self.init(try socket.dial(host), to: host, paths)
            carrier = socket
        }
        isConnected = true
    }

    /// Runs the handshake as the caller, and verifies that the peer is `host`.
    ///
    /// - Parameter descriptor: a connected socket, which is closed when the link is released.
    package convenience init(_ descriptor: Int32, to host: String, _ paths: MeshPaths) throws {
        try self.init(descriptor, isCaller: true, paths)
        guard peer.host == host else {
            throw CommandError(
                "a different host, \(peer.host), responded instead of \(host)",
                fix: "inspect that host, and remove it if in doubt")
        }
    }

    package init(_ descriptor: Int32, isCaller: Bool, _ paths: MeshPaths) throws {
        self.isCaller = isCaller
        _ = preloadLibcrypto()
        Socket.set(.noDelay, on: descriptor)
        stream = FramedStream(descriptor: descriptor)
        stream.setTimeout(seconds: AuthenticatedHostConnection.silenceSeconds)
        var state = HandshakeState(
            pattern: AuthenticatedHostConnection.pattern, initiator: isCaller,
            prologue: Array("mesh/1 volumes".utf8), s: nil,
            e: X25519KeyPair(secret: try KeyFiles.randomKey()), rs: nil)
        while !state.isComplete {
            if state.isOurTurn {
                try stream.send(try state.writeMessage(payload: []))
            } else {
                _ = try state.readMessage(try stream.receive(atMost: 1_024))
            }
        }
        transport = state.split()
        try exchangeIdentityProofs(isCaller: isCaller, paths)
    }

    deinit { if isCaller { close(stream.descriptor) } }

    private func exchangeIdentityProofs(isCaller: Bool, _ paths: MeshPaths) throws {
        guard let files = try StoredTrustState(paths), let issuer = files.issuer else {
            throw CommandError("this host is not in a domain", fix: "see mesh hosts")
        }
        func identityProof(_ certificate: Certificate, _ key: SigningKeyPair) -> CBOR {
            let body = transport.handshakeHash + [isCaller ? 1 : 0]
            let signed = SignedBytes(body: body, context: .volumeLink, signedBy: key)
            return .array([.bytes(certificate.encoded), .bytes(signed.encoded())])
        }
        var proofs = [identityProof(issuer, SigningKeyPair(seed: try KeyFiles.readKey(paths.issuerKeyFile)))]
        // When accepting a connection, ignore an unreadable operator key, so that the host still answers other hosts.
        if let key = isCaller ? try OperatorKey.loadOrCreate(paths) : try? OperatorKey.loadOrCreate(paths) {
            proofs.append(identityProof(key.certificate, key.key))
        }
        try send(CBOR.array(proofs).encoded())
        proved = AuthenticatedHostConnection.certificatesWithValidSignature(
            in: try receive(atMost: AuthenticatedHostConnection.recordBytes),
            over: transport.handshakeHash + [isCaller ? 0 : 1])
        try verifyPeerCertificates(paths)
        // Abort when the other host's heartbeats stop. Otherwise a volume transfer from a dead host would keep the local copy
        // locked, and block a failover to that copy.
        stream.isPeerAlive = { [host = peer.host] in
            let known = try? DomainHosts.connectIfRunning(paths)?.allHosts()
            return known?.first { $0.hostStatus.host == host }?.isAlive ?? true
        }
    }

    /// Verifies the peer's certificates against the current trust bundle and policy.
    package func verifyPeerCertificates(_ paths: MeshPaths) throws {
        let revoked = StoredPolicyReader.revokedKeyIDs(paths)
        guard let bundle = try StoredTrustState(paths)?.bundle, let first = proved.first,
            var other = AuthenticatedHost(
                issuer: first, bundle, revoked: revoked, at: KeyFiles.nowInWholeSeconds())
        else {
            throw CommandError("the peer has no valid certificate for this domain", fix: "see mesh hosts")
        }
        for key in proved.dropFirst()
        where OperatorKey.invalidityReason(key, key.signingKey, bundle, revoked) == nil {
            other.operates += key.contents.names
        }
        peer = other
    }

    /// Stops this connection from checking the other host's heartbeats. For callers that detect a dead host themselves, or that
    /// expect the heartbeats to pause.
    package func disablePeerHeartbeatCheck() { stream.isPeerAlive = nil }

    /// Makes a wait for a response end once `isPeerAlive` has returned false for three seconds.
    package func replacePeerHeartbeatCheck(with isPeerAlive: @escaping () -> Bool) {
        stream.isPeerAlive = isPeerAlive
    }

    /// Returns the certificates in `proofs` that come with a valid signature of exactly `body`. Only the first two entries are
    /// examined.
    static func certificatesWithValidSignature(in proofs: [UInt8], over body: [UInt8]) -> [Certificate] {
        guard let items = try? CBOR(canonical: proofs).asArray else { return [] }
        return items.prefix(2).compactMap { item in
            guard let fields = try? CBORFields(array: item, count: 2),
                let certificate = try? Certificate(canonical: fields.bytes(0)),
                let signed = try? SignedBytes(canonical: fields.bytes(1)), signed.body == body,
                signed.isValid(context: .volumeLink, signedBy: certificate.signingKey)
            else { return nil }
            return certificate
        }
    }

    // MARK: Messages

    /// Sends a message as encrypted records of a fixed size. A shorter record marks the end of the message.
    package func send(_ message: [UInt8]) throws {
        for start in stride(from: 0, through: message.count, by: AuthenticatedHostConnection.recordBytes) {
            let count = min(AuthenticatedHostConnection.recordBytes, message.count - start)
            let sealed = try [UInt8](unsafeUninitializedCapacity: count + AEAD.tagByteCount) { out, filled in
                try message.withUnsafeBytes { [out] bytes in
                    try transport.send.seal(
                        payload: UnsafeRawBufferPointer(rebasing: bytes[start..<start + count]),
                        into: UnsafeMutableRawBufferPointer(out))
                }
                filled = count + AEAD.tagByteCount
            }
            try stream.send(sealed)
        }
    }

    package func receive(atMost limit: Int) throws -> [UInt8] {
        var message: [UInt8] = []
        while true {
            var record = try stream.receive(
                atMost: AuthenticatedHostConnection.recordBytes + AEAD.tagByteCount)
            guard record.count >= AEAD.tagByteCount, message.count + record.count - AEAD.tagByteCount <= limit
            else { throw HostMessage.unexpected }
            try record.withUnsafeMutableBytes {
                try transport.receive.open(ciphertext: UnsafeRawBufferPointer($0), into: $0)
            }
            record.removeLast(AEAD.tagByteCount)
            message += record
            if record.count < AuthenticatedHostConnection.recordBytes { return message }
        }
    }

    package func send(_ message: HostMessage) throws { try send(message.encoded()) }

    /// Receives the peer's next message. Throws if the message is a refusal, or if no valid message arrives in time.
    package func receiveResponse(within seconds: Int = workSeconds) throws -> HostMessage {
        stream.setTimeout(seconds: seconds)
        defer { stream.setTimeout(seconds: 3 * AuthenticatedHostConnection.silenceSeconds) }
        guard let message = try? HostMessage(canonical: try receive(atMost: HostMessage.bytesMaximum))
        else {
            throw CommandError(
                "the connection was lost before the other host responded", fix: "see mesh hosts")
        }
        if case .refused(let what, let fix) = message { throw CommandError(what, fix: fix) }
        return message
    }

    package func receiveBytesResponse(within seconds: Int) throws -> [UInt8] {
        guard case .bytes(let bytes) = try receiveResponse(within: seconds) else {
            throw HostMessage.unexpected
        }
        return bytes
    }

    /// Sends a request, and returns the response.
    @discardableResult
    package func request(_ request: HostMessage) throws -> HostMessage {
        try send(request)
        return try receiveResponse()
    }
}

extension CommandError {
    /// Runs `body`, and prefixes any error with the name of `host`.
    @discardableResult
    package static func withHostPrefix<Value>(_ host: String, _ body: () throws -> Value) throws(CommandError)
        -> Value
    {
        do { return try body() } catch {
            let failure = CommandError(error)
            throw CommandError("\(host): \(failure.what)", fix: failure.fix)
        }
    }
}
