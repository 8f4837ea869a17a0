// A port of this host at which other hosts connect: their nodes, and joining hosts with an invitation.

import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Called on the event loop.
protocol NodeListenerDelegate: AnyObject {
    /// A connection whose first flight is right, and still unread. The callee's from now on.
    func accept(_ socket: Int32, _ flight: FirstFlight)
    /// For the log; once a second at most.
    func refused(_ description: String)
}

final class NodeListener {
    /// The bound endpoint.
    let endpoint: Endpoint
    private let acceptor: PeerAcceptor
    /// This listener, until it is closed.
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
        let refusals = RefusalGate()
        acceptor = PeerAcceptor(
            [socket],
            admit: { socket in
                loop.execute {
                    guard let listener = owner.value else { return Socket.abort(socket) }
                    listener.take(socket)
                }
            },
            refuse: { socket in
                guard let description = refusals.describe(socket) else { return }
                loop.execute { owner.value?.delegate?.refused(description) }
            })
        owner.value = self
    }

    /// Accepts connections of peers that know one of these keys.
    func use(_ keys: FirstFlightKeys) throws(SystemError) { try acceptor.use(keys) }

    private func take(_ socket: Int32) {
        acceptor.taken()
        guard let delegate, let flight = Socket.firstFlight(on: socket) else {
            return Socket.abort(socket)
        }
        delegate.accept(socket, flight)
    }

    /// Established connections stay open.
    func close() {
        owner.value = nil
        acceptor.close()
    }
}

/// Says why unauthenticated peers were refused, without letting them fill the log.
///
/// `@unchecked Sendable`: what changes is used with the lock held.
private final class RefusalGate: @unchecked Sendable {
    private let lock = ThreadLock()
    private var last: MonotonicTime?
    private var unsaid = 0

    /// Nil for a peer that has sent nothing, and for more than one a second.
    func describe(_ socket: Int32) -> String? {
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
            switch Socket.firstFlight(on: socket)?.preamble.pattern {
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
