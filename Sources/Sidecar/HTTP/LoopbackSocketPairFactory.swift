import Glibc
import Identity
import Primitives
import SystemIO
import Transport
import Workloads

/// Creates pairs of connected TCP sockets on the loopback interface of one of the workload's network namespaces.
///
/// A Unix socket pair would be cheaper, but can't be reset, so a truncated response would look complete.
///
/// `@unchecked Sendable`: the listener is used only under `lock`.
final class LoopbackSocketPairFactory: @unchecked Sendable {
    let endpoint: Endpoint
    private let sockets: NamespaceSocketThreads
    private let kind: SocketKind
    private let listener: Int32
    private let lock = ThreadLock()

    /// The socket buffer size. The buffers are small, because response data in them can't be recalled if the rules change.
    private static let bufferBytes: Int32 = 128 << 10

    init(sockets: NamespaceSocketThreads, kind: SocketKind) throws(SystemError) {
        self.sockets = sockets
        self.kind = kind
        let listener: Int32 = try sockets.takePooledSocket(kind)
        self.listener = listener
        // Accepted sockets inherit these options. SO_REUSEPORT is off because with `slirp` the program shares this namespace, and
        // must not bind the port.
        Self.configureSocket(listener)
        Socket.set(.reusePort, to: 0, on: listener)
        guard Socket.bind(listener, to: Endpoint(IPAddress(v4: 0x7F00_0050), 0)) == 0,
            Socket.listen(listener, backlog: 128) == 0,
            let endpoint = Socket.localEndpoint(of: listener)
        else {
            let error = SystemError("listen on the loopback")
            close(listener)
            throw error
        }
        self.endpoint = endpoint
    }

    private static func configureSocket(_ socket: Int32) {
        Socket.setResetOnClose(socket)
        Socket.set(.sendBuffer, to: bufferBytes, on: socket)
        Socket.set(.socketLevel(SO_RCVBUF), to: bufferBytes, on: socket)
    }

    /// Returns a new pair of non-blocking sockets that reset on close, or nil on failure, for example if descriptors or ports are
    /// exhausted.
    func makeSocketPair() -> (caller: Int32, inspected: Int32)? {
        guard let socket = try? sockets.takePooledSocket(kind) else { return nil }
        Self.configureSocket(socket)
        guard let accepted = lock.withLock({ connectAndAccept(socket) }) else {
            close(socket)
            return nil
        }
        return (socket, accepted)
    }

    private func connectAndAccept(_ socket: Int32) -> Int32? {
        guard [0, EINPROGRESS].contains(Socket.connect(socket, to: endpoint)),
            let own = Socket.localEndpoint(of: socket)
        else { return nil }
        // The kernel normally completes the handshake during connect(2), but may defer it under load.
        let deadline: MonotonicTime = .current() + .milliseconds(500)
        repeat {
            if let (accepted, source) = Socket.accept(from: listener) {
                if source == own { return accepted }
                close(accepted)
            } else {
                guard errno == EAGAIN else { return nil }
                _ = Poll.wait(for: Poll.Source.input(listener), milliseconds: 100)
            }
        } while MonotonicTime.current() < deadline
        return nil
    }
}
