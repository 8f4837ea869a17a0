import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO

/// A non-blocking TCP connection attempt, watched by the event loop's own epoll instance.
package final class PendingConnect: SocketHandler {
    package typealias Outcome = Result<Int32, SystemError>

    private var descriptor: Int32
    private let events: SocketEventDispatcher
    private var finished: ((Outcome) -> Void)?
    private var timer: Scheduled<Void>?

    /// Starts connecting to `endpoint`, with the timeout `duration`.
    ///
    /// - Parameter finished: called once on the event loop, never from inside this call. It receives either the error or a
    ///   connected non-blocking socket, which it then owns.
    package static func connect(
        to endpoint: Endpoint, atMost duration: TimeAmount, _ events: SocketEventDispatcher,
        finished: @escaping (Outcome) -> Void
    ) {
        let descriptor = Socket.make(endpoint.socketFamily, isBlocking: false) ?? -1
        var failure = descriptor < 0 ? SystemError("socket") : nil
        let dialled = PendingConnect(descriptor, events, finished)
        if failure == nil {
            let code = Socket.connect(descriptor, to: endpoint)
            if code != 0, code != EINPROGRESS { failure = SystemError("connect", code: code) }
        }
        if failure == nil,
            !events.watchLevelTriggered(SocketEventDispatcher.output, of: descriptor, for: dialled)
        {
            failure = SystemError("epoll_ctl")
        }
        if let failure {
            return events.eventLoop.assumeIsolated().execute { dialled.finish(.failure(failure)) }
        }
        dialled.timer = events.eventLoop.assumeIsolated().scheduleTask(in: duration) {
            dialled.finish(.failure(SystemError("connect", code: ETIMEDOUT)))
        }
    }

    private init(
        _ descriptor: Int32, _ events: SocketEventDispatcher, _ finished: @escaping (Outcome) -> Void
    ) {
        self.descriptor = descriptor
        self.events = events
        self.finished = finished
    }

    package func handleEvents(_ events: UInt32) {
        let code = Socket.pendingError(of: descriptor)
        // Ignore the event if the socket is still connecting, because it was meant for an earlier socket with the same descriptor
        // number.
        if code == 0, Socket.peerEndpoint(of: descriptor) == nil { return }
        finish(code == 0 ? .success(descriptor) : .failure(SystemError("connect", code: code)))
    }

    private func finish(_ outcome: Outcome) {
        guard let finished else { return }
        self.finished = nil
        timer?.cancel()
        timer = nil
        if descriptor >= 0 { events.unwatch(descriptor) }
        if case .failure = outcome, descriptor >= 0 { close(descriptor) }
        descriptor = -1
        finished(outcome)
    }
}
