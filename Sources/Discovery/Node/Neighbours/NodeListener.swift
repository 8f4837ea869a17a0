// A TCP port at which other hosts connect: their nodes and sidecars, and joining hosts and guests.

import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Receives the connections of a `NodeListener`. All methods are called on the event loop.
protocol NodeListenerDelegate: AnyObject {
    /// Handles a connection whose first handshake message is valid and still unread. The delegate takes ownership of the socket.
    func accept(_ socket: Int32, _ flight: InitialHandshakePacket)
    /// Reports a refused connection for the log, at most once a second.
    func logRefusal(_ description: String)
}

final class NodeListener {
    /// The bound endpoint.
    let endpoint: Endpoint
    private let acceptor: PeerAcceptor
    /// A reference to this listener for the acceptor's callbacks. Cleared when the listener is closed.
    private let owner: NIOLoopBoundBox<NodeListener?>
    private weak var delegate: (any NodeListenerDelegate)?

    init(
        at endpoint: Endpoint, on loop: any EventLoop, delegate: any NodeListenerDelegate
    ) throws(SystemError) {
        let (socket, bound) = try Socket.listenTCP(at: endpoint)
        self.endpoint = bound
        self.delegate = delegate
        let owner = NIOLoopBoundBox<NodeListener?>.makeEmptyBox(eventLoop: loop)
        self.owner = owner
        let refusals = RefusedConnectionLogThrottle()
        acceptor = PeerAcceptor(
            [socket],
            admit: { socket in
                loop.execute {
                    guard let listener = owner.value else { return Socket.abort(socket) }
                    listener.handleAcceptedSocket(socket)
                }
            },
            refuse: { socket in
                guard let description = refusals.throttledRefusalMessage(for: socket) else { return }
                loop.execute { owner.value?.delegate?.logRefusal(description) }
            })
        owner.value = self
    }

    /// Sets the keys that a peer's first handshake message must match.
    func setKeys(_ keys: HandshakeTagKeySet) throws(SystemError) { try acceptor.setHandshakeKeys(keys) }

    private func handleAcceptedSocket(_ socket: Int32) {
        acceptor.releasePendingConnectionSlot()
        guard let delegate, let flight = Socket.peekFirstHandshakeMessage(on: socket) else {
            return Socket.abort(socket)
        }
        delegate.accept(socket, flight)
    }

    /// Stops accepting connections. Established connections stay open.
    func close() {
        owner.value = nil
        acceptor.close()
    }
}

/// Describes why unauthenticated peers were refused, at a limited rate so that they can't fill the log.
///
/// `@unchecked Sendable` is safe because `lock` protects the mutable state.
private final class RefusedConnectionLogThrottle: @unchecked Sendable {
    private let lock = ThreadLock()
    private var last: MonotonicTime?
    private var unsaid = 0

    /// Returns the log message for a refused connection. Returns nil if the peer has sent nothing, or if a message was returned
    /// within the last second.
    func throttledRefusalMessage(for socket: Int32) -> String? {
        var byte: UInt8 = 0
        guard recv(socket, &byte, 1, Int32(MSG_PEEK)) > 0 else { return nil }
        let now = MonotonicTime.current()
        let before: Int? = lock.withLock {
            if let last, now - last < .seconds(1) {
                unsaid &+= 1
                return nil
            }
            defer {
                last = now
                unsaid = 0
            }
            return unsaid
        }
        guard let before else { return nil }
        let why =
            switch Socket.peekFirstHandshakeMessage(on: socket)?.preamble.pattern {
            case nil: "the peer is not using the mesh/1 protocol"
            case .invitation?: "the peer's join token is not active on this host"
            case .xx?, .xk?, .called?:
                "the handshake is for an unknown key: the peer is calling a process that has exited, belongs"
                    + " to another trust domain, or is replaying a recorded handshake"
            }
        let name = Socket.peerEndpoint(of: socket).map { "\($0)" } ?? "a disconnected peer"
        return
            "refused a connection from \(name): \(why)\(before > 0 ? " (and \(before) earlier)" : "")"
    }
}
