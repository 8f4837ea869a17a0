// The sidecar's listening sockets in the host's network, to which other sidecars connect.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class PeerListener {
    /// The endpoints to announce to peers, in order of preference.
    var endpoints: [Endpoint] {
        guard !isChosen else { return Array(own.prefix(PeerListener.endpointsMaximum)) }
        // Callers on this host connect directly, over the Unix socket or loopback. Callers on other hosts use the node's port, or
        // this sidecar's own port if they can reach that port.
        let near = own.filter { $0.address.isLoopback }
        let far = own.filter { !$0.address.isLoopback }
        return Array((near + node + relays + far).prefix(PeerListener.endpointsMaximum))
    }
    /// The endpoints that this sidecar gives to a peer when it asks that peer to connect back.
    var callbackEndpoints: [Endpoint] { isChosen ? own.filter { !$0.address.isLoopback } : node }
    private let own: [Endpoint]
    /// The endpoints of the host's node, through which peers can reach this sidecar.
    private var node: [Endpoint] = []
    /// The relays through which peers reach this sidecar if its host accepts no incoming connections.
    private(set) var relays: [Endpoint] = []
    /// Whether the config sets the endpoints explicitly, with `listen` or `advertise`.
    private let isChosen: Bool
    private var isGiven = false
    private let acceptor: PeerAcceptor
    private let called: (Int32, CallbackID) -> Void
    private let accept: (Int32) -> Void
    private let loop: any EventLoop
    /// A reference to this listener through which the acceptor thread delivers connections. Cleared on close.
    private let owner: NIOLoopBoundBox<PeerListener?>

    /// Opens the configured listening sockets, or one on all addresses with a free port. Connections wait until `startAcceptingPeers` is
    /// called.
    ///
    /// - Parameters:
    ///   - local: the Unix socket path for the same user's sidecars on this host. Unused if the config sets the endpoints.
    ///   - called: called on the loop with each reverse connection that this sidecar requested, and the request's number.
    ///   - accept: called on the loop with every other connection whose first handshake message is valid. Both callbacks take
    ///     ownership of the socket.
    init(
        _ configuration: WorkloadConfiguration, on loop: any EventLoop, local: String? = nil,
        called: @escaping (Int32, CallbackID) -> Void = { socket, _ in Socket.abort(socket) },
        accept: @escaping (Int32) -> Void
    ) throws(SystemError) {
        var sockets: [(socket: Int32, endpoint: Endpoint)] = []
        if configuration.listen.isEmpty {
            sockets.append(try PeerListener.listenOnAllAddresses())
        } else {
            for text in configuration.listen {
                sockets.append(
                    try Socket.listenTCP(at: PeerListener.parseEndpoint(text, configKey: "listen")))
            }
        }
        var endpoints: [Endpoint] = []
        for text in configuration.advertise {
            endpoints.append(try PeerListener.parseEndpoint(text, configKey: "advertise"))
        }
        if endpoints.isEmpty {
            endpoints = PeerListener.expandingWildcardAddresses(in: sockets.map(\.endpoint))
        }
        own = endpoints
        isChosen = !configuration.listen.isEmpty || !configuration.advertise.isEmpty
        self.called = called
        self.accept = accept
        self.loop = loop
        let owner = NIOLoopBoundBox<PeerListener?>.makeEmptyBox(eventLoop: loop)
        self.owner = owner
        var listeners = sockets.map(\.socket)
        // Errors are ignored, because local peers fall back to TCP without the Unix socket.
        if !isChosen, let local, let near = try? Socket.listenUnix(at: local, backlog: 4096) {
            listeners.append(near)
        }
        acceptor = PeerAcceptor(listeners) { socket in
            loop.execute {
                guard let listener = owner.value else { return Socket.abort(socket) }
                listener.handleAccepted(socket)
            }
        }
        owner.value = self
    }

    /// Starts accepting connections from peers that know one of `keys`.
    func startAcceptingPeers(handshakeKeys keys: HandshakeTagKeySet) throws(SystemError) {
        try acceptor.setHandshakeKeys(keys)
    }

    /// Sets the endpoints of this host's node, and the relays, through which peers can reach this sidecar. The node hands such
    /// peers' connections to the sidecar over the Unix socket at `path`.
    ///
    /// - Returns: whether the announced endpoints or relays have changed.
    func setEndpointsReachableViaNode(
        _ endpoints: [Endpoint], relays: [Endpoint], nodeSocketPath path: String
    ) -> Bool {
        guard !isChosen else { return false }
        if !isGiven, !endpoints.isEmpty {
            guard let giver = Socket.connectWaitingForBacklog(to: path) else { return false }
            acceptor.addDescriptorPassingSocket(giver)
            isGiven = true
        }
        defer {
            node = endpoints
            self.relays = relays
        }
        return (node, self.relays) != (endpoints, relays)
    }

    /// Records that the host's node process has disconnected. This listener reconnects to the node's Unix socket the next time
    /// that `setEndpointsReachableViaNode` is called with endpoints.
    func handleNodeDisconnect() { isGiven = false }

    private func handleAccepted(_ socket: Int32) {
        acceptor.releasePendingConnectionSlot()
        let flight = Socket.peekFirstHandshakeMessage(on: socket)
        let isCalled = flight?.preamble.pattern == .called
        guard let flight, !isCalled || Socket.discardReverseConnectionPreamble(from: socket) else {
            return Socket.abort(socket)
        }
        if isCalled { called(socket, CallbackID(flight)) } else { accept(socket) }
    }

    func close() {
        owner.value = nil
        acceptor.close()
    }

    private static let endpointsMaximum = 8

    // MARK: Sockets

    /// Listens on all addresses with a dual-stack socket, or on IPv4 only if that fails, for example because the kernel has no IPv6.
    private static func listenOnAllAddresses() throws(SystemError) -> (Int32, Endpoint) {
        let any6 = IPAddress([UInt8](repeating: 0, count: 16))!
        if let both = try? Socket.listenTCP(at: Endpoint(any6, 0)) { return both }
        return try Socket.listenTCP(at: Endpoint(IPAddress(v4: 0), 0))
    }

    /// Parses an endpoint such as `127.0.0.1:7000` or `[::1]:7000`. `key` is the config key to name in errors.
    static func parseEndpoint(_ text: String, configKey key: String) throws(SystemError) -> Endpoint {
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[text.index(after: colon)...]),
            let address = try? SocketAddress(
                ipAddress: String(text[..<colon].filter { $0 != "[" && $0 != "]" }), port: Int(port)),
            let endpoint = Endpoint(address)
        else { throw SystemError("\(key): \"\(text)\" isn't address:port", code: EINVAL) }
        return endpoint
    }

    // MARK: Announced endpoints

    /// Expands each wildcard endpoint into the loopback address and the host's interface addresses. Loopback comes first, because
    /// most peers are local.
    private static func expandingWildcardAddresses(in endpoints: [Endpoint]) -> [Endpoint] {
        endpoints.flatMap { endpoint -> [Endpoint] in
            guard endpoint.address.bytes.allSatisfy({ $0 == 0 }) else { return [endpoint] }
            return [Endpoint(IPAddress(v4: 0x7F00_0001), endpoint.port)]
                + HostAddresses.reachableEndpoints(ofListenerAt: endpoint)
        }
    }
}
