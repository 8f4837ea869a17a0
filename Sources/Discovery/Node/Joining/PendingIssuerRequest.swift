// Sends a request about hosts from the node to the issuer (this host's certificate authority), and receives the response.

import NIOCore
import Primitives
import SidecarProtocol
import Transport

/// A single request from the node to its issuer. Must be used on one event loop.
final class PendingIssuerRequest {
    private let order: HostAdminRequest
    private let eventLoop: any EventLoop
    private var socket: ReconnectingFrameSocket!
    private var timer: Scheduled<Void>?
    private var completion: ((HostAdminReply?) -> Void)?

    /// Creates a request, which `send` sends.
    ///
    /// - Parameter completion: called once with the response, or with nil if the response is malformed or doesn't arrive within
    ///   10 seconds. Not called after `cancel`.
    init(
        _ order: HostAdminRequest, to path: String, on eventLoop: any EventLoop,
        completion: @escaping (HostAdminReply?) -> Void
    ) {
        self.order = order
        self.eventLoop = eventLoop
        self.completion = completion
        // Resend the request on every connection, so that it reaches an issuer that is restarting.
        socket = ReconnectingFrameSocket(path: path, eventLoop: eventLoop, delayMaximum: .milliseconds(100)) {
            [unowned self] event in
            switch event {
            case .connected: socket.send(self.order.encoded())
            case .frame(let body): closeAndCallCompletion(with: try? HostAdminReply(canonical: body))
            case .disconnected: break
            }
        }
    }

    func send() {
        timer = eventLoop.assumeIsolated().scheduleTask(in: .seconds(10)) {
            self.closeAndCallCompletion(with: nil)
        }
        socket.start()
    }

    func cancel() {
        completion = nil
        timer?.cancel()
        socket.close()
    }

    private func closeAndCallCompletion(with reply: HostAdminReply?) {
        let completion = completion
        cancel()
        completion?(reply)
    }
}
