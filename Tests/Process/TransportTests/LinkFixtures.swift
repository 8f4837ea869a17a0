import Glibc
import NIOCore
import NIOPosix
import SystemIO
import Testing

@testable import Identity
@testable import Primitives
@testable import SidecarProtocol
@testable import Transport
@testable import Workloads

/// A trust domain with credentials for `client` and `web`.
struct LinkDomain {
    let bundle: TrustBundle
    private let issuer: Certificate
    private let issuerKey: SigningKeyPair

    init() throws {
        let rootKey = SigningKeyPair(seed: [UInt8](repeating: 1, count: 32))
        issuerKey = SigningKeyPair(seed: [UInt8](repeating: 2, count: 32))
        let now = Now.current().wall.seconds
        let begin = WallTime(seconds: now - 86_400)
        let end = WallTime(seconds: now + 864_000)
        let root = try CertificateContents(
            kind: .root, trustDomain: "mesh.test", subject: nil, signingKey: rootKey.publicKey,
            notBefore: begin, notAfter: end, serial: 1
        ).signed(by: rootKey)
        var contents = CertificateContents(
            kind: .issuer, trustDomain: "mesh.test", subject: .host("one"),
            signingKey: issuerKey.publicKey, notBefore: begin, notAfter: end, serial: 2)
        contents.names = [IdentityPattern(namespace: .any, name: .any)]
        issuer = try contents.signed(by: rootKey)
        bundle = try TrustBundle(firstOf: "mesh.test", roots: [root])
    }

    func credential(_ name: String, key: UInt8, serial: UInt64 = 10) throws -> Credential {
        let pair = X25519KeyPair(secret: [UInt8](repeating: key, count: 32))
        let signing = SigningKeyPair(seed: [UInt8](repeating: key, count: 32))
        let now = Now.current().wall.seconds
        var contents = CertificateContents(
            kind: .leaf, trustDomain: "mesh.test",
            subject: .workload(try WorkloadName(namespace: "default", name: name)),
            signingKey: signing.publicKey, notBefore: WallTime(seconds: now - 300),
            notAfter: WallTime(seconds: now + 3_600), serial: serial)
        contents.instance = InstanceID([UInt8](repeating: key, count: 16))
        contents.staticKey = pair.publicKey
        return Credential(
            certificate: try contents.signed(by: issuerKey), chain: [issuer], bundle: bundle,
            staticKey: pair, signingKey: signing, policyHead: .initial(of: bundle.id),
            discoveryKey: DiscoveryKey([UInt8](repeating: 9, count: 32))!)
    }
}

func linkPermit(_ gate: DecisionEpochCounter = DecisionEpochCounter()) throws -> FlowPermit {
    let web = try WorkloadName(namespace: "default", name: "web")
    return try #require(
        Authorizer(configuration: WorkloadConfiguration(workload: web), gate: gate)
            .makeFlowPermit(for: .allow("a test")))
}

/// The events that a link reported, in order.
final class LinkNotes: PeerLinkDelegate {
    var established: [SessionPeer] = []
    var renewed: [SessionPeer] = []
    var opened: [(StreamID, FlowOpenRequest)] = []
    var frames: [ControlFrame] = []
    var closed: [(CloseReason, String)] = []
    /// The ends that inbound streams are attached to; others stay as they are.
    var ends: [StreamID: any LocalStreamHandler] = [:]

    func linkEstablished(_ link: PeerLink, _ peer: SessionPeer) { established.append(peer) }
    func linkDidReauthenticate(_ link: PeerLink, _ peer: SessionPeer) { renewed.append(peer) }
    func link(_ link: PeerLink, opened stream: StreamID, _ open: FlowOpenRequest) {
        opened.append((stream, open))
        if let end = ends[stream], let permit = try? linkPermit() {
            link.attachStream(stream, permit: permit, handler: end)
        }
    }
    func link(_ link: PeerLink, received frame: ControlFrame) { frames.append(frame) }
    func linkClosed(_ link: PeerLink, _ reason: CloseReason, detail: String) {
        closed.append((reason, detail))
    }
}

/// A local socket (owner: the event loop; the test only makes it) that keeps what it gets, and takes it at once unless told otherwise.
final class KeptEnd: LocalStreamHandler, @unchecked Sendable {
    var bytes: [UInt8] = []
    var datagrams: [[UInt8]] = []
    var hasEnded = false
    var reset: CloseReason?
    /// The test closes them.
    var sockets: [Int32] = []
    var account: PassedSocketReport?
    var sendableCount = 0
    var takes: ((Int) -> Void)?
    var whenSendable: (() -> Void)?

    func receive(_ bytes: ByteBuffer) {
        self.bytes += bytes.readableBytesView
        takes?(bytes.readableBytes)
    }
    func receiveDatagram(_ bytes: ByteBuffer) { datagrams.append(Array(bytes.readableBytesView)) }
    func receiveEndOfStream() { hasEnded = true }
    func receiveReset(_ reason: CloseReason) { reset = reason }
    func receiveSocket(_ descriptor: Int32) { sockets.append(descriptor) }
    func handlePassedSocketReport(_ account: PassedSocketReport) { self.account = account }
    func streamDidBecomeWritable() {
        sendableCount += 1
        whenSendable?()
    }
}

/// The listener at the callee's end of a pair.
private final class LinkListener: SocketHandler {
    let socket: Int32
    var accepted: (Int32) -> Void = { _ in }

    init(_ socket: Int32) { self.socket = socket }

    func handleEvents(_ events: UInt32) {
        while let (connection, _) = Socket.accept(from: socket) { accepted(connection) }
    }
}

/// Two links over 127.0.0.1, everything on one event loop. The closures of `run` and `until` run there.
final class LinkPair: @unchecked Sendable {
    // Owner: the event loop; the test's thread only makes it.
    let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    let loop: any EventLoop
    private(set) var events: SocketEventDispatcher!
    let domain: LinkDomain
    let source: CredentialSource
    var caller: PeerLink!
    var callee: PeerLink?
    let callerNotes = LinkNotes()
    let calleeNotes = LinkNotes()
    private let listener: LinkListener
    /// Where the callee is dialled.
    let address: Endpoint

    /// - Parameters:
    ///   - isLocal: the two meet by a unix socket.
    ///   - endpoints: what is dialled, given the port that the callee listens on.
    init(
        named name: String = "web", isLocal: Bool = false,
        endpoints: (UInt16) -> [Endpoint] = { [Endpoint(IPAddress(v4: 0x7F00_0001), $0)] }
    ) throws {
        loop = group.next()
        domain = try LinkDomain()
        let callee = try domain.credential("web", key: 60)
        source = CredentialSource(callee)
        let path = "/tmp/mesh-link-\(getpid())-\(UInt32.random(in: 0 ... .max))"
        defer { unlink(path) }
        let (socket, address) =
            isLocal
            ? (try Socket.listenUnix(at: path, backlog: 1), Endpoint(IPAddress(v4: 0x7F00_0001), 1))
            : try Socket.listenTCP(at: Endpoint(IPAddress(v4: 0x7F00_0001), 0))
        let local = isLocal ? Socket.makeConnected(to: path, isBlocking: false) : nil
        self.address = address
        listener = LinkListener(socket)
        let target = PeerDialTarget(
            endpoints: endpoints(address.port), staticKey: callee.staticKey.publicKey,
            workload: try WorkloadName(namespace: "default", name: name),
            topic: TopicID([UInt8](repeating: 3, count: 16))!, versions: 1...1)
        let credential = try domain.credential("client", key: 50)
        try run {
            self.events = try SocketEventDispatcher(eventLoop: self.loop)
            self.listener.accepted = { socket in
                self.callee = PeerLink.accept(
                    id: .firstAccepted, socket: socket, credentials: self.source, on: self.events,
                    delegate: self.calleeNotes)
            }
            #expect(
                self.events.watchLevelTriggered(SocketEventDispatcher.input, of: socket, for: self.listener))
            self.caller = PeerLink.dial(
                id: LinkID(number: 1), target: target, credential: credential, local: local, on: self.events,
                delegate: self.callerNotes)
        }
    }

    static func established(isLocal: Bool = false) throws -> LinkPair {
        let pair = try LinkPair(isLocal: isLocal)
        try pair.until("established") {
            !pair.callerNotes.established.isEmpty && !pair.calleeNotes.established.isEmpty
        }
        return pair
    }

    func run<Result: Sendable>(_ body: @escaping @Sendable () throws -> Result) throws -> Result {
        try loop.submit(body).wait()
    }

    /// Asks again each millisecond until it is so, or a minute has passed.
    func until(_ what: Comment, _ isSo: @escaping @Sendable () -> Bool) throws {
        let deadline = NIODeadline.now() + .seconds(60)
        while try !loop.scheduleTask(in: .milliseconds(1), isSo).futureResult.wait() {
            guard NIODeadline.now() < deadline else {
                Issue.record("waited for: \(what)")
                throw TimeoutError()
            }
        }
    }

    struct TimeoutError: Error {}

    /// Opens a stream from the caller to an end at the callee that takes everything.
    func openStream(
        to end: KeptEnd, from own: KeptEnd, protocol: FlowProtocol = .tcp
    ) throws -> StreamID {
        try run {
            let id = try #require(
                self.caller.openStream(
                    FlowOpenRequest(port: ServicePort(80, `protocol`), sourcePort: 40_000),
                    permit: linkPermit(), handler: own))
            self.calleeNotes.ends[id] = end
            if end.takes == nil { end.takes = { self.callee?.reportConsumedBytes($0, on: id) } }
            if own.takes == nil { own.takes = { self.caller.reportConsumedBytes($0, on: id) } }
            return id
        }
    }

    func stop() {
        try? run {
            self.caller.close(.shutdown)
            self.callee?.close(.shutdown)
            self.events.removeHandler(self.listener.socket)
            close(self.listener.socket)
        }
        try? group.syncShutdownGracefully()
    }
}
