// Notifies the issuer that the policy on disk has changed.
//
// Otherwise the issuer would read the file only when it next issues a certificate, which may be half an hour later. A rollback to
// an older file in the meantime would go unnoticed.

import NIOCore
import Primitives
import Transport

/// Sends the issuer a notice that the policy file has changed. Must be used on the node's event loop.
final class IssuerPolicyNotifier {
    /// The frame that the node sends when the policy has changed, and that the issuer sends back as an acknowledgement.
    static let frame = CBOR.array([.unsigned(2)]).encoded()

    private let path: String
    private let eventLoop: any EventLoop
    private var socket: ReconnectingFrameSocket?
    private var isDue = false

    /// Creates a notifier for the issuer's Unix socket.
    ///
    /// - Parameter path: the socket's path, `MeshPaths.issuerSocket`.
    init(path: String, eventLoop: any EventLoop) {
        self.path = path
        self.eventLoop = eventLoop
    }

    /// Sends the notice, and retries until it is acknowledged, so that an issuer that is restarting also receives it.
    func notifyPolicyChanged() {
        isDue = true
        guard socket == nil else { return }
        let socket = ReconnectingFrameSocket(
            path: path, eventLoop: eventLoop, delayMaximum: .milliseconds(100)
        ) {
            [unowned self] in handle($0)
        }
        self.socket = socket
        socket.start()
    }

    private func handle(_ event: ReconnectingFrameSocket.Event) {
        switch event {
        case .connected:
            isDue = false
            socket?.send(IssuerPolicyNotifier.frame)
        case .disconnected: isDue = true
        case .frame:
            socket?.close()
            socket = nil
            if isDue { notifyPolicyChanged() }
        }
    }
}
