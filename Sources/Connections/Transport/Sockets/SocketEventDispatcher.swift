// Handles sockets on the event loop without a NIO channel for each: dispatches their events, and provides a shared read buffer.

import CLinuxShims
import Glibc
import NIOCore
import Primitives
import SystemIO

/// The receiver of a socket's events.
package protocol SocketHandler: AnyObject {
    /// Called when the socket is readable, writable, closed or failed, as given by the epoll bits in `events`.
    ///
    /// The event may be meant for an earlier socket with the same descriptor number, so treat `events` as a hint and check the
    /// socket itself.
    func handleEvents(_ events: UInt32)
}

/// Dispatches socket events from the event loop's own epoll instance (`loop.c`). Must be used on that event loop.
///
/// Workload connections are edge-triggered: new data is reported once, whether or not the handler wants to read. Back-pressure
/// therefore costs no system call, but a handler that stops before the socket is empty must remember that or re-arm it.
package final class SocketEventDispatcher {
    package static let input = UInt32(MESH_READY_IN)
    package static let output = UInt32(MESH_READY_OUT)
    package static let failed = UInt32(MESH_READY_ERR)
    /// The epoll bits for a peer that has closed one or both directions, or a connection that has failed.
    package static let ended = 0x2000 | UInt32(MESH_READY_HUP) | UInt32(MESH_READY_ERR)
    /// The epoll bit for TCP urgent data. A read stops at the urgent byte, so after this event a short read doesn't mean that the
    /// socket is empty.
    package static let urgent = UInt32(MESH_READY_PRI)
    /// EPOLLRDHUP, EPOLLET and urgent data.
    private static let edge: UInt32 = 0x2000 | 1 << 31 | urgent
    /// EPOLLONESHOT.
    private static let oneShot: UInt32 = 1 << 30

    package let eventLoop: any EventLoop
    /// The handlers of the watched sockets, indexed by descriptor.
    private var users: ContiguousArray<(any SocketHandler)?> = []
    /// Whether events are being dispatched, and the handlers to call when the dispatch has finished.
    private var isTelling = false
    private var atEnd: [any LoopIterationEndHandler] = []
    /// The handlers whose `loopIterationDidEnd` is being called.
    private var ending: [any LoopIterationEndHandler] = []
    private var polling = BusyPollingHeuristic()
    private var bytesReadInTurn = 0

    /// Attaches to the event loop's epoll instance. Must be called on the event loop, which supports only one such object at a time.
    package init(eventLoop: any EventLoop) throws(SystemError) {
        self.eventLoop = eventLoop
        let context = Unmanaged.passUnretained(self).toOpaque()
        let joined = mesh_loop_listen(
            { context, ready, count in
                Unmanaged<SocketEventDispatcher>.fromOpaque(context!).takeUnretainedValue()
                    .dispatch(UnsafeBufferPointer(start: ready, count: Int(count)))
            }, context)
        guard joined == 0 else { throw SystemError("sockets on this event loop") }
    }

    /// Stops dispatching events. Must be called on the event loop.
    package func stopDispatching() {
        _ = mesh_loop_listen(nil, nil)
        users = []
    }

    // MARK: Sockets

    /// Watches a socket, edge-triggered, for input and hang-ups, and also for writability if `room` is true. Conditions that
    /// already hold are reported too.
    ///
    /// - Returns: false if the kernel refuses the registration.
    package func watchEdgeTriggered(
        _ socket: Int32, for user: any SocketHandler, includingWritability room: Bool = false
    ) -> Bool {
        setHandler(user, forSocket: socket)
        let events =
            SocketEventDispatcher.input | SocketEventDispatcher.edge
            | (room ? SocketEventDispatcher.output : 0)
        return mesh_loop_want(socket, events, 0) == 0
    }

    /// Re-arms a socket, so that its current state is reported again after the other ready sockets. `room` sets whether
    /// writability is reported from now on.
    package func rearm(_ socket: Int32, includingWritability room: Bool) {
        let events =
            SocketEventDispatcher.input | SocketEventDispatcher.edge
            | (room ? SocketEventDispatcher.output : 0)
        _ = mesh_loop_want(socket, events, 1)
    }

    /// Watches a socket level-triggered, so that `events` are reported for as long as they hold.
    package func watchLevelTriggered(_ events: UInt32, of socket: Int32, for user: any SocketHandler) -> Bool
    {
        setHandler(user, forSocket: socket)
        return mesh_loop_want(socket, events, 0) == 0
    }

    /// Changes the level-triggered events of a socket that is already being watched.
    package func changeEvents(_ socket: Int32, to events: UInt32) { _ = mesh_loop_want(socket, events, 1) }

    /// Reports once that the descriptor is readable. Call this method again for each further event.
    package func watchOnce(_ descriptor: Int32, for user: any SocketHandler) {
        setHandler(user, forSocket: descriptor)
        let events = SocketEventDispatcher.input | SocketEventDispatcher.oneShot
        if mesh_loop_want(descriptor, events, 1) != 0 { _ = mesh_loop_want(descriptor, events, 0) }
    }

    /// Stops watching a descriptor that remains open.
    package func unwatch(_ descriptor: Int32) {
        removeHandler(descriptor)
        _ = mesh_loop_want(descriptor, 0, 1)
    }

    /// Removes the handler of a socket that is about to be closed. Closing the socket removes it from epoll.
    package func removeHandler(_ socket: Int32) {
        if Int(socket) < users.count { users[Int(socket)] = nil }
    }

    private func setHandler(_ user: any SocketHandler, forSocket socket: Int32) {
        while users.count <= Int(socket) { users.append(nil) }
        users[Int(socket)] = user
    }

    /// Dispatches the kernel's pending events, mainly new connections, without waiting for the next event loop iteration.
    package func dispatchPendingEvents() {
        var batches = 0
        while batches < SocketEventDispatcher.batchesAtOnce, mesh_loop_catch_up() > 0 { batches += 1 }
    }

    private static let batchesAtOnce = 128

    private func dispatch(_ ready: UnsafeBufferPointer<mesh_readiness>) {
        let isFirst = !isTelling
        isTelling = true
        if isFirst {
            bytesReadInTurn = 0
            polling.beginLoopIteration(
                at: .current(), polled: MonotonicTime.Duration(nanoseconds: mesh_loop_take_polled()))
        }
        for one in ready {
            let descriptor = Int(one.descriptor)
            if descriptor < users.count, let user = users[descriptor] { user.handleEvents(one.events) }
        }
        guard isFirst else { return }
        isTelling = false
        runEndOfIterationHandlers()
        if polling.endIterationAndDecideToPoll(
            at: .current(), sockets: ready.count, bytesRead: bytesReadInTurn)
        {
            mesh_loop_poll_next(BusyPollingHeuristic.duration.nanoseconds)
        }
    }

    private func runEndOfIterationHandlers() {
        guard !atEnd.isEmpty else { return }
        // Take the current list first. Handlers that are scheduled during these calls then wait for the next event loop
        // iteration, and can't starve other work.
        swap(&atEnd, &ending)
        for user in ending { user.loopIterationDidEnd() }
        ending.removeAll(keepingCapacity: ending.capacity <= 256)
    }

    /// Calls the handler's `loopIterationDidEnd` once all current events have been dispatched.
    package func scheduleAtEndOfIteration(_ user: any LoopIterationEndHandler) {
        if isTelling { return atEnd.append(user) }
        eventLoop.assumeIsolated().execute { user.loopIterationDidEnd() }
    }

    package func schedule(_ delay: TimeAmount, _ body: @escaping () -> Void) {
        eventLoop.assumeIsolated().scheduleTask(in: delay, body)
    }

    package func schedule(after pause: MonotonicTime.Duration, _ body: @escaping () -> Void) {
        schedule(.nanoseconds(Int64(clamping: pause.nanoseconds)), body)
    }

    // MARK: Reading

    /// The maximum size of one read. It grows while reads fill the buffer, and `freeBuffers` resets it.
    private var readBytes = SocketEventDispatcher.readBytesLeast
    private var buffer = ByteBuffer()

    private static let readBytesLeast = 16 << 10
    private static let readBytesMost = 256 << 10
    /// The number of bytes that a connection may forward before yielding to others. A small request may wait for several such
    /// chunks of a bulk stream.
    package static let turnBytes = readBytesMost

    package enum ReadResult {
        /// Bytes were read. `isAll` is true if the read was short, because the socket had no more bytes or an urgent byte follows.
        case bytes(ByteBuffer, isAll: Bool)
        case nothing
        case end
        case failure(Int32)
    }

    /// Reads from a socket into the shared buffer. The next read reuses the storage, unless the returned bytes are still retained.
    package func read(_ socket: Int32, atMost most: Int = .max) -> ReadResult {
        read(atMost: most) { room in recv(socket, room.baseAddress, room.count, Int32(MSG_DONTWAIT)) }
    }

    /// Reads from a non-blocking Unix socket, and appends any received descriptors to `descriptors`.
    func read(_ socket: Int32, taking descriptors: inout [Int32]) -> ReadResult {
        read { room in
            withUnsafeTemporaryAllocation(of: Int32.self, capacity: Int(MESH_DESCRIPTORS_MAXIMUM)) { found in
                var count = 0
                var sender = pid_t(0)
                let received = mesh_receive(
                    socket, room.baseAddress, room.count, found.baseAddress, found.count, &count, &sender)
                if count > 0 { descriptors += found[..<count] }
                return received
            }
        }
    }

    private func read(atMost most: Int = .max, _ receive: (UnsafeMutableRawBufferPointer) -> Int)
        -> ReadResult
    {
        let limit = min(readBytes, most)
        buffer.clear(minimumCapacity: readBytes)
        var failure: Int32 = 0
        let count = buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: limit) { room in
            while true {
                let count = receive(UnsafeMutableRawBufferPointer(rebasing: room[..<limit]))
                if count >= 0 { return count }
                if errno == EINTR { continue }
                failure = errno
                return 0
            }
        }
        if count > 0 {
            countBytesForBusyPolling(count)
            if count == limit { readBytes = min(limit * 4, SocketEventDispatcher.readBytesMost) }
            return .bytes(buffer, isAll: count < limit)
        }
        if failure == 0 { return .end }
        return failure == EAGAIN ? .nothing : .failure(failure)
    }

    /// Adds `count` to the bytes read that `BusyPollingHeuristic` takes into account. Call this for bytes that weren't read
    /// through this type's `read` method, which counts its bytes itself.
    package func countBytesForBusyPolling(_ count: Int) { bytesReadInTurn &+= count }

    /// A scratch buffer for bytes that are forwarded immediately.
    package var scratch: UnsafeMutableRawBufferPointer {
        if let kept { return kept }
        let made = UnsafeMutableRawBufferPointer.allocate(
            byteCount: SocketEventDispatcher.readBytesMost, alignment: 4096)
        kept = made
        return made
    }
    private var kept: UnsafeMutableRawBufferPointer?

    deinit { kept?.deallocate() }

    /// Frees the read and scratch buffers.
    package func freeBuffers() {
        kept?.deallocate()
        kept = nil
        buffer = ByteBuffer()
        readBytes = SocketEventDispatcher.readBytesLeast
    }

    // MARK: Writing

    /// Sends as much of `buffers` as the socket accepts, and removes the sent bytes from them.
    ///
    /// - Parameter isLast: whether a FIN follows immediately, so that it may share a packet with the last bytes.
    /// - Returns: the number of bytes sent, 0 if the socket is full, or -1 if the connection has failed.
    package static func send(_ buffers: inout [ByteBuffer], to socket: Int32, isLast: Bool) -> Int {
        let flags = sendFlags(finFollows: isLast)
        let sent =
            buffers.count == 1
            ? send(buffers[0], to: socket, flags) : send(several: buffers, to: socket, flags)
        guard sent > 0 else { return sent == 0 || errno == EAGAIN || errno == EINTR ? 0 : -1 }
        var left = sent
        var whole = 0
        while whole < buffers.count, left >= buffers[whole].readableBytes {
            left -= buffers[whole].readableBytes
            whole += 1
        }
        if whole == buffers.count {
            buffers.removeAll(keepingCapacity: whole <= 4)
        } else {
            buffers.removeFirst(whole)
            buffers[0].moveReaderIndex(forwardBy: left)
        }
        return sent
    }

    package static func sendFlags(finFollows isLast: Bool) -> Int32 {
        Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT) | (isLast ? Int32(MSG_MORE) : 0)
    }

    private static func send(_ buffer: ByteBuffer, to socket: Int32, _ flags: Int32) -> Int {
        buffer.withUnsafeReadableBytes { Glibc.send(socket, $0.baseAddress, $0.count, flags) }
    }

    private static func send(several buffers: [ByteBuffer], to socket: Int32, _ flags: Int32) -> Int {
        let count = min(buffers.count, 64)
        return withUnsafeTemporaryAllocation(of: iovec.self, capacity: count) { parts in
            for index in 0..<count {
                // The pointers may escape the closure, because `buffers` keeps their storage alive until this function returns.
                parts[index] = buffers[index].withUnsafeReadableBytes {
                    iovec(iov_base: UnsafeMutableRawPointer(mutating: $0.baseAddress), iov_len: $0.count)
                }
            }
            var message = msghdr()
            message.msg_iov = parts.baseAddress
            message.msg_iovlen = count
            return sendmsg(socket, &message, flags)
        }
    }
}

/// An object that collects output while socket events are dispatched, and sends it at the end of the event loop iteration.
package protocol LoopIterationEndHandler: AnyObject {
    func loopIterationDidEnd()
}
