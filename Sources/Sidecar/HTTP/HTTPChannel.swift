import Glibc
import SystemIO
import Transport

/// Either end of the channel between the sidecar and its HTTP process, on an event loop.
final class HTTPChannel: SocketHandler, TurnHandler {
    let frames: ChildChannel
    private let events: SocketEvents
    private let receive: (ChildChannel.Frame) throws -> Void
    private let ended: () -> Void
    private var isFlushScheduled: Bool = false
    private var wantsRoom: Bool = false

    /// - Parameter ended: called once, if the other end is gone or `receive` has thrown.
    init(
        _ frames: ChildChannel, events: SocketEvents, receive: @escaping (ChildChannel.Frame) throws -> Void,
        ended: @escaping () -> Void
    ) throws(SystemError) {
        self.frames = frames
        self.events = events
        self.receive = receive
        self.ended = ended
        guard events.watchAll(SocketEvents.input, of: frames.descriptor, for: self) else {
            let error = SystemError("epoll_ctl")
            events.forget(frames.descriptor)
            throw error
        }
    }

    /// The frames of one turn of the event loop leave in one write. The descriptors are closed once they are sent.
    func send(_ frame: ChildChannel.Frame, descriptors: [Int32] = []) {
        frames.add(frame, descriptors: descriptors)
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        events.atTurnsEnd(self)
    }

    func endTurn() {
        isFlushScheduled = false
        flush()
    }

    func flush() {
        guard frames.flush() == wantsRoom else { return }
        wantsRoom.toggle()
        events.change(frames.descriptor, to: SocketEvents.input | (wantsRoom ? SocketEvents.output : 0))
    }

    func ready(_ happened: UInt32) {
        if happened & SocketEvents.output != 0 { flush() }
        guard frames.fill() != .end else { return end() }
        do { while let frame = try frames.next() { try receive(frame) } } catch { end() }
    }

    private func end() {
        events.unwatch(frames.descriptor)
        ended()
    }
}
