import Glibc
import NIOCore
import SystemIO
import Transport

protocol HTTPChannelDelegate: AnyObject {
    func receive(_ frame: HTTPProcessFrame) throws
    /// Called after all frames from one read have been passed to `receive`.
    func didReceiveFrameBatch()
    /// Called once, when the other end has closed or `receive` has thrown.
    func channelEnded()
}

/// Either end of the socket between the sidecar and its HTTP process.
///
/// The frames of one event loop iteration are sent in one write, so under load many requests share one system call.
final class HTTPProcessChannel: HTTPFrameSink, SocketHandler, LoopIterationEndHandler {
    private let events: SocketEventDispatcher
    private unowned let delegate: any HTTPChannelDelegate
    /// The channel's socket, or -1 once it is closed.
    private var socket: Int32
    private var input = ByteBuffer()
    private var output = ByteBuffer()
    private var isFlushScheduled: Bool = false
    private var wantsRoom: Bool = false

    /// Takes ownership of the socket.
    init(_ socket: Int32, events: SocketEventDispatcher, delegate: any HTTPChannelDelegate)
        throws(SystemError)
    {
        self.socket = socket
        self.events = events
        self.delegate = delegate
        Socket.set(.sendBuffer, to: 1 << 20, on: socket)
        guard events.watchLevelTriggered(SocketEventDispatcher.input, of: socket, for: self) else {
            let error = SystemError("epoll_ctl")
            close()
            throw error
        }
    }

    func send(_ frame: HTTPProcessFrame) {
        guard socket >= 0 else { return }
        frame.write(to: &output)
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        events.scheduleAtEndOfIteration(self)
    }

    func loopIterationDidEnd() {
        isFlushScheduled = false
        if !wantsRoom { flush() }
    }

    private func flush() {
        guard socket >= 0 else { return }
        // Send errors are ignored, because the next read detects them.
        output.readWithUnsafeReadableBytes { [socket] in
            max(
                0,
                Glibc.send(
                    socket, $0.baseAddress, $0.count, SocketEventDispatcher.sendFlags(finFollows: false)))
        }
        output.discardReadBytesAndShrink(maximumIdleCapacity: 1 << 20)
        guard wantsRoom != (output.readableBytes > 0) else { return }
        wantsRoom.toggle()
        events.changeEvents(
            socket, to: SocketEventDispatcher.input | (wantsRoom ? SocketEventDispatcher.output : 0))
    }

    func handleEvents(_ happened: UInt32) {
        if happened & SocketEventDispatcher.output != 0 { flush() }
        var isOpen: Bool = true
        let count: Int = input.writeWithUnsafeMutableBytes(
            minimumWritableBytes: SocketEventDispatcher.turnBytes
        ) {
            [socket] in
            let count: Int = recv(socket, $0.baseAddress, $0.count, Int32(MSG_DONTWAIT))
            isOpen = count > 0 || count < 0 && (errno == EAGAIN || errno == EINTR)
            return max(0, count)
        }
        events.countBytesForBusyPolling(count)
        do {
            try input.readWithUnsafeReadableBytes { [delegate] bytes in
                var rest: UnsafeRawBufferPointer = bytes
                while let frame = try HTTPProcessFrame.read(from: &rest) { try delegate.receive(frame) }
                return bytes.count - rest.count
            }
        } catch { isOpen = false }
        input.discardReadBytesAndShrink(maximumIdleCapacity: 1 << 20)
        delegate.didReceiveFrameBatch()
        guard !isOpen else { return }
        close()
        delegate.channelEnded()
    }

    /// Releases unused buffer memory.
    func releaseUnusedBuffers() {
        input.discardReadBytesAndShrink()
        output.discardReadBytesAndShrink()
    }

    private func close() {
        events.removeHandler(socket)
        Glibc.close(socket)
        socket = -1
    }
}
