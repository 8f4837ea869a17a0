// Receives the requests of `mesh pool link` for `mesh pool invite`. The node passes on the connections that present the token.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class PoolLinkListener {
    /// A request whose connection is still open.
    final class Request {
        let content: PoolLinkRequest
        let peer: Endpoint
        private let socket: Int32
        private var session: JoinSession

        /// Completes the handshake and reads the request. Takes ownership of the socket.
        fileprivate init?(_ socket: Int32, _ secret: InvitationSecret, ephemeral: X25519KeyPair) {
            var session = JoinSession(answering: secret, ephemeral: ephemeral)
            let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 5_000
            while case let left = deadline - MonotonicTime.millisecondsExcludingSuspend(), left > 0,
                Poll.wait(for: .input(socket), milliseconds: left) == .ready,
                let bytes = Socket.receive(from: socket), let messages = try? session.receive(bytes),
                Socket.send(session.takeOutput(), to: socket, waiting: 1_000)
            {
                guard let message = messages.first else { continue }
                guard let content = try? PoolLinkRequest(canonical: message),
                    let peer = Socket.peerEndpoint(of: socket)
                else { break }
                (self.content, self.peer, self.socket, self.session) = (content, peer, socket, session)
                return
            }
            close(socket)
            return nil
        }

        deinit { close(socket) }

        func send(_ answer: PoolLinkAnswer) {
            try? session.send(answer.encoded())
            _ = Socket.send(session.takeOutput(), to: socket, waiting: 5_000)
        }
    }

    private let secret: InvitationSecret
    private let deadline: Int
    private var channel: Int32

    init(_ secret: InvitationSecret, _ node: RunningNodeClient, _ paths: MeshPaths) throws(CommandError) {
        // The node creates the socket for passed connections when it begins to listen, which the first request waits for.
        try node.registerInvitation(.awaitLink(secret))
        guard let channel = Socket.makeConnected(to: paths.callsSocket, isBlocking: true) else {
            throw CommandError(
                "cannot connect to the node at \(paths.callsSocket): \(errorText(errno))",
                fix: "see mesh node status")
        }
        self.secret = secret
        self.channel = channel
        deadline = MonotonicTime.millisecondsExcludingSuspend() + Int(Limits.invitationLife.milliseconds)
    }

    deinit { stop() }

    /// Ends the token.
    func stop() {
        if channel >= 0 { close(channel) }
        channel = -1
    }

    /// Waits for the next request. Returns nil once the token has expired.
    func waitForNextRequest() throws(CommandError) -> Request? {
        while case let left = deadline - MonotonicTime.millisecondsExcludingSuspend(), left > 0 {
            guard Poll.wait(for: .input(channel), milliseconds: left) == .ready else { continue }
            var (byte, socket, count, sender): (UInt8, Int32, Int, pid_t) = (0, -1, 0, 0)
            guard mesh_receive(channel, &byte, 1, &socket, 1, &count, &sender) > 0 else {
                throw CommandError(
                    "this host's node has stopped, which ends the token; nothing was changed",
                    fix: "run this command again")
            }
            let ephemeral = X25519KeyPair(secret: try KeyFiles.randomKey())
            if count == 1, let request = Request(socket, secret, ephemeral: ephemeral) { return request }
        }
        return nil
    }
}
