// The sidecar's own listening sockets, in the host's network: where peers' sidecars dial it.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class PeerListener {
    /// The endpoints that announcements carry, the best first.
    var endpoints: [Endpoint] {
        guard !isChosen else { return Array(own.prefix(PeerListener.endpointsMaximum)) }
        // Callers on this host come directly; others by the node's port, or by this one's where they may.
        let near = own.filter { $0.address.isLoopback }
        let far = own.filter { !$0.address.isLoopback }
        return Array((near + node + relays + far).prefix(PeerListener.endpointsMaximum))
    }
    /// The endpoints at which a peer may connect back on request.
    var callable: [Endpoint] { isChosen ? own.filter { !$0.address.isLoopback } : node }
    private let own: [Endpoint]
    /// Where others reach this sidecar through its host's node.
    private var node: [Endpoint] = []
    /// Relays through which this sidecar is reached if nobody can connect to its host.
    private(set) var relays: [Endpoint] = []
    /// Whether the config alone decides where peers connect.
    private let isChosen: Bool
    private var isGiven = false
    private let acceptor: PeerAcceptor
    private let called: (Int32, CallNumber) -> Void
    private let accept: (Int32) -> Void
    private let loop: any EventLoop
    /// This listener, until it is closed: the acceptor's thread hands connections to it.
    private let owner: NIOLoopBoundBox<PeerListener?>

    /// Opens the sockets that the configuration names, or one on all addresses and a free port. Connections
    /// wait until `use` is called.
    ///
    /// - Parameters:
    ///   - local: a path where sidecars of the same user on this host connect, unless the configuration says where peers
    ///     come in.
    ///   - called: called on the loop with a connection that a peer was asked for, and that request's number.
    ///   - accept: called on the loop with each other one whose first flight is right. Both take the socket over.
    init(
        _ configuration: WorkloadConfiguration, on loop: any EventLoop, local: String? = nil,
        called: @escaping (Int32, CallNumber) -> Void = { socket, _ in Socket.abort(socket) },
        accept: @escaping (Int32) -> Void
    ) throws(SystemError) {
        var sockets: [(socket: Int32, endpoint: Endpoint)] = []
        if configuration.listen.isEmpty {
            sockets.append(try PeerListener.bindToAll())
        } else {
            for text in configuration.listen {
                sockets.append(try Socket.listenTCP(at: PeerListener.parse(text, of: "listen")))
            }
        }
        var endpoints: [Endpoint] = []
        for text in configuration.advertise {
            endpoints.append(try PeerListener.parse(text, of: "advertise"))
        }
        if endpoints.isEmpty { endpoints = PeerListener.advertised(sockets.map(\.endpoint)) }
        own = endpoints
        isChosen = !configuration.listen.isEmpty || !configuration.advertise.isEmpty
        self.called = called
        self.accept = accept
        self.loop = loop
        let owner = NIOLoopBoundBox<PeerListener?>.makeEmptyBox(eventLoop: loop)
        self.owner = owner
        var listeners = sockets.map(\.socket)
        // Without this socket local peers connect by TCP.
        if !isChosen, let local, let near = try? Socket.listenUnix(at: local, backlog: 4096) {
            listeners.append(near)
        }
        acceptor = PeerAcceptor(listeners) { socket in
            loop.execute {
                guard let listener = owner.value else { return Socket.abort(socket) }
                listener.take(socket)
            }
        }
        owner.value = self
    }

    /// Accepts connections of peers that know one of these keys.
    func use(_ keys: FirstFlightKeys) throws(SystemError) { try acceptor.use(keys) }

    /// Peers may connect to these endpoints of the node, which hands the connections over by a unix socket.
    ///
    /// - Returns: whether `endpoints` have changed.
    func isReached(at endpoints: [Endpoint], _ relays: [Endpoint], through path: String) -> Bool {
        guard !isChosen else { return false }
        if !isGiven, !endpoints.isEmpty {
            guard let giver = Socket.connectInTurn(to: path) else { return false }
            acceptor.take(from: giver)
            isGiven = true
        }
        defer {
            node = endpoints
            self.relays = relays
        }
        return (node, self.relays) != (endpoints, relays)
    }

    /// The node has gone; the next one says where it is.
    func nodeLeft() { isGiven = false }

    private func take(_ socket: Int32) {
        acceptor.taken()
        let flight = Socket.firstFlight(on: socket)
        let isCalled = flight?.preamble.pattern == .called
        guard let flight, !isCalled || Socket.takeCalledFlight(from: socket) else {
            return Socket.abort(socket)
        }
        if isCalled { called(socket, CallNumber(flight)) } else { accept(socket) }
    }

    func close() {
        owner.value = nil
        acceptor.close()
    }

    private static let endpointsMaximum = 8

    // MARK: Sockets

    /// Both families by one socket, or IPv4 alone where the kernel has no IPv6.
    private static func bindToAll() throws(SystemError) -> (Int32, Endpoint) {
        let any6 = IPAddress([UInt8](repeating: 0, count: 16))!
        if let both = try? Socket.listenTCP(at: Endpoint(any6, 0)) { return both }
        return try Socket.listenTCP(at: Endpoint(IPAddress(v4: 0), 0))
    }

    /// `127.0.0.1:7000` or `[::1]:7000`.
    static func parse(_ text: String, of key: String) throws(SystemError) -> Endpoint {
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[text.index(after: colon)...]),
            let address = try? SocketAddress(
                ipAddress: String(text[..<colon].filter { $0 != "[" && $0 != "]" }), port: Int(port)),
            let endpoint = Endpoint(address)
        else { throw SystemError("\(key): \"\(text)\" isn't address:port", code: EINVAL) }
        return endpoint
    }

    // MARK: What to announce

    /// A socket on all addresses is announced at loopback first, since most peers are on this host, and
    /// at the addresses of the host's interfaces.
    private static func advertised(_ endpoints: [Endpoint]) -> [Endpoint] {
        endpoints.flatMap { endpoint -> [Endpoint] in
            guard endpoint.address.bytes.allSatisfy({ $0 == 0 }) else { return [endpoint] }
            return [Endpoint(IPAddress(v4: 0x7F00_0001), endpoint.port)] + HostAddresses.reached(at: endpoint)
        }
    }
}
