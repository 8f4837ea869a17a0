// Sockets on the event loop without a channel each: the handlers of their events, and the buffer that all read into.

import CLinuxShims
import Glibc
import NIOCore
import Primitives
import SystemIO

/// The receiver of a socket's events.
package protocol SocketHandler: AnyObject {
    /// Something came, ended or failed, or there is room again; by the bits of EPOLL….
    ///
    /// It may be told for a socket that had the same number before, so that `events` are a hint, and the socket has
    /// the last word.
    func ready(_ events: UInt32)
}

/// Belongs to its event loop, of which it shares the epoll (`loop.c`).
///
/// A workload's connection is told once of what it has (edge-triggered), whether anybody wants to read or not. So
/// back-pressure costs no system call, and whoever stops before a socket is empty must remember it, or ask again.
package final class SocketEvents {
    package static let input = UInt32(MESH_READY_IN)
    package static let output = UInt32(MESH_READY_OUT)
    package static let failed = UInt32(MESH_READY_ERR)
    /// The other side has ended its half, or both; or the connection failed.
    package static let ended = 0x2000 | UInt32(MESH_READY_HUP) | UInt32(MESH_READY_ERR)
    /// A read stops at an urgent byte, so after this event a short read doesn't mean that the socket is empty.
    package static let urgent = UInt32(MESH_READY_PRI)
    /// EPOLLRDHUP, EPOLLET and urgent data.
    private static let edge: UInt32 = 0x2000 | 1 << 31 | urgent
    /// EPOLLONESHOT.
    private static let oneShot: UInt32 = 1 << 30

    package let eventLoop: any EventLoop
    /// By descriptor.
    private var users: ContiguousArray<(any SocketHandler)?> = []
    /// Whether this is inside `tell`, and what is to be done at its end.
    private var isTelling = false
    private var atEnd: [any TurnHandler] = []
    /// The handlers whose `endTurn` is being called.
    private var ending: [any TurnHandler] = []
    private var polling = BusyPolling()
    private var bytesReadInTurn = 0

    /// To be called on the event loop, which has one such object at a time.
    package init(eventLoop: any EventLoop) throws(SystemError) {
        self.eventLoop = eventLoop
        let context = Unmanaged.passUnretained(self).toOpaque()
        let joined = mesh_loop_listen(
            { context, ready, count in
                Unmanaged<SocketEvents>.fromOpaque(context!).takeUnretainedValue()
                    .tell(UnsafeBufferPointer(start: ready, count: Int(count)))
            }, context)
        guard joined == 0 else { throw SystemError("sockets on this event loop") }
    }

    /// Stops all events. To be called on the event loop.
    package func end() {
        _ = mesh_loop_listen(nil, nil)
        users = []
    }

    // MARK: Sockets

    /// Tells of input and ends, the first time at once where there are some already; and of room, where that is wanted.
    ///
    /// - Returns: false where the kernel refuses it.
    package func watch(_ socket: Int32, for user: any SocketHandler, room: Bool = false) -> Bool {
        keep(user, socket)
        let events = SocketEvents.input | SocketEvents.edge | (room ? SocketEvents.output : 0)
        return mesh_loop_want(socket, events, 0) == 0
    }

    /// Tells again what there is, after everybody else's turn; and of room, where that is wanted, from now on.
    package func watchAgain(_ socket: Int32, room: Bool) {
        let events = SocketEvents.input | SocketEvents.edge | (room ? SocketEvents.output : 0)
        _ = mesh_loop_want(socket, events, 1)
    }

    /// Tells of `events` for as long as there are some.
    package func watchAll(_ events: UInt32, of socket: Int32, for user: any SocketHandler) -> Bool {
        keep(user, socket)
        return mesh_loop_want(socket, events, 0) == 0
    }

    /// The same for a socket that is watched.
    package func change(_ socket: Int32, to events: UInt32) { _ = mesh_loop_want(socket, events, 1) }

    /// Tells once that there is something to read, the next time after another call.
    package func watchOnce(_ descriptor: Int32, for user: any SocketHandler) {
        keep(user, descriptor)
        let events = SocketEvents.input | SocketEvents.oneShot
        if mesh_loop_want(descriptor, events, 1) != 0 { _ = mesh_loop_want(descriptor, events, 0) }
    }

    /// Nothing more is told of a descriptor that stays open.
    package func unwatch(_ descriptor: Int32) {
        forget(descriptor)
        _ = mesh_loop_want(descriptor, 0, 1)
    }

    /// The socket is about to be closed, and by that leaves the kernel's list.
    package func forget(_ socket: Int32) {
        if Int(socket) < users.count { users[Int(socket)] = nil }
    }

    private func keep(_ user: any SocketHandler, _ socket: Int32) {
        while users.count <= Int(socket) { users.append(nil) }
        users[Int(socket)] = user
    }

    /// Dispatches the kernel's pending events now, ahead of the event loop: new connections above all.
    package func catchUp() {
        var batches = 0
        while batches < SocketEvents.batchesAtOnce, mesh_loop_catch_up() > 0 { batches += 1 }
    }

    private static let batchesAtOnce = 128

    private func tell(_ ready: UnsafeBufferPointer<mesh_readiness>) {
        let isFirst = !isTelling
        isTelling = true
        if isFirst {
            bytesReadInTurn = 0
            polling.beginTurn(
                at: .current(), polled: MonotonicTime.Duration(nanoseconds: mesh_loop_take_polled()))
        }
        for one in ready {
            let descriptor = Int(one.descriptor)
            if descriptor < users.count, let user = users[descriptor] { user.ready(one.events) }
        }
        guard isFirst else { return }
        isTelling = false
        endTurns()
        if polling.endTurn(at: .current(), sockets: ready.count, bytesRead: bytesReadInTurn) {
            mesh_loop_poll_next(BusyPolling.duration.nanoseconds)
        }
    }

    private func endTurns() {
        guard !atEnd.isEmpty else { return }
        // Work that the handlers request now waits for the event loop's next turn, so that others have theirs.
        swap(&atEnd, &ending)
        for user in ending { user.endTurn() }
        ending.removeAll(keepingCapacity: ending.capacity <= 256)
    }

    /// Calls `endTurn` once all current events have been dispatched.
    package func atTurnsEnd(_ user: any TurnHandler) {
        if isTelling { return atEnd.append(user) }
        eventLoop.assumeIsolated().execute { user.endTurn() }
    }

    package func later(_ delay: TimeAmount, _ body: @escaping () -> Void) {
        eventLoop.assumeIsolated().scheduleTask(in: delay, body)
    }

    package func later(after pause: MonotonicTime.Duration, _ body: @escaping () -> Void) {
        later(.nanoseconds(Int64(clamping: pause.nanoseconds)), body)
    }

    // MARK: Reading

    /// The most bytes that one read takes. It grows while reads are filled, and `trim` makes it small again.
    private var readBytes = SocketEvents.readBytesLeast
    private var buffer = ByteBuffer()

    private static let readBytesLeast = 16 << 10
    private static let readBytesMost = 256 << 10
    /// A connection's turn ends once so much of it was passed on. A small request waits for several such turns of a bulk stream.
    package static let turnBytes = readBytesMost

    package enum Input {
        /// With `isAll`, the socket had no more bytes, or an urgent byte follows.
        case bytes(ByteBuffer, isAll: Bool)
        case nothing
        case end
        case failure(Int32)
    }

    /// The buffer is used again for the next read, once nobody else has it any more.
    package func read(_ socket: Int32, atMost most: Int = .max) -> Input {
        read(atMost: most) { room in recv(socket, room.baseAddress, room.count, Int32(MSG_DONTWAIT)) }
    }

    /// The same of a unix socket that doesn't block, with the descriptors that came.
    func read(_ socket: Int32, taking descriptors: inout [Int32]) -> Input {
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

    private func read(atMost most: Int = .max, _ receive: (UnsafeMutableRawBufferPointer) -> Int) -> Input {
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
            noteRead(count)
            if count == limit { readBytes = min(limit * 4, SocketEvents.readBytesMost) }
            return .bytes(buffer, isAll: count < limit)
        }
        if failure == 0 { return .end }
        return failure == EAGAIN ? .nothing : .failure(failure)
    }

    /// Counts bytes for `BusyPolling`. `read` does so itself.
    package func noteRead(_ count: Int) { bytesReadInTurn &+= count }

    /// Where bytes may lie that are passed on at once.
    package var scratch: UnsafeMutableRawBufferPointer {
        if let kept { return kept }
        let made = UnsafeMutableRawBufferPointer.allocate(
            byteCount: SocketEvents.readBytesMost, alignment: 4096)
        kept = made
        return made
    }
    private var kept: UnsafeMutableRawBufferPointer?

    deinit { kept?.deallocate() }

    /// Gives the buffers back.
    package func trim() {
        kept?.deallocate()
        kept = nil
        buffer = ByteBuffer()
        readBytes = SocketEvents.readBytesLeast
    }

    // MARK: Writing

    /// Sends as much of the buffers as the socket takes, and takes that off.
    ///
    /// - Parameter isLast: a FIN follows at once, and may leave with the last of the bytes.
    /// - Returns: how many bytes; 0 where there is no room now, and -1 where the connection has failed.
    package static func send(_ buffers: inout [ByteBuffer], to socket: Int32, isLast: Bool) -> Int {
        let flags = sendFlags(isLast: isLast)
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

    package static func sendFlags(isLast: Bool) -> Int32 {
        Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT) | (isLast ? Int32(MSG_MORE) : 0)
    }

    private static func send(_ buffer: ByteBuffer, to socket: Int32, _ flags: Int32) -> Int {
        buffer.withUnsafeReadableBytes { Glibc.send(socket, $0.baseAddress, $0.count, flags) }
    }

    private static func send(several buffers: [ByteBuffer], to socket: Int32, _ flags: Int32) -> Int {
        let count = min(buffers.count, 64)
        return withUnsafeTemporaryAllocation(of: iovec.self, capacity: count) { parts in
            for index in 0..<count {
                // The buffers keep their storage until this returns.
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

/// Gathers output while socket events are dispatched, and sends it at the turn's end.
package protocol TurnHandler: AnyObject {
    func endTurn()
}
