// A request about hosts from the node to its issuer, and the answer.

import NIOCore
import Primitives
import SidecarProtocol
import Transport

/// On one event loop.
final class IssuerQuery {
    private let order: HostOrder
    private let eventLoop: any EventLoop
    private var socket: FrameSocket!
    private var timer: Scheduled<Void>?
    private var completion: ((HostReply?) -> Void)?

    /// - Parameter completion: called once, unless `cancel` is; nil where no answer has come in time.
    init(
        _ order: HostOrder, to path: String, on eventLoop: any EventLoop,
        completion: @escaping (HostReply?) -> Void
    ) {
        self.order = order
        self.eventLoop = eventLoop
        self.completion = completion
        // An issuer that is just being started again is asked again.
        socket = FrameSocket(path: path, eventLoop: eventLoop, delayMaximum: .milliseconds(100)) {
            [unowned self] event in
            switch event {
            case .connected: socket.send(self.order.encoded())
            case .frame(let body): finish(try? HostReply(canonical: body))
            case .disconnected: break
            }
        }
    }

    func ask() {
        timer = eventLoop.assumeIsolated().scheduleTask(in: .seconds(10)) { self.finish(nil) }
        socket.start()
    }

    func cancel() {
        completion = nil
        timer?.cancel()
        socket.close()
    }

    private func finish(_ reply: HostReply?) {
        let completion = completion
        cancel()
        completion?(reply)
    }
}
