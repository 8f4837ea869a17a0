// A relayed connection, with the bytes in transit in each direction.

import CLinuxShims
import Glibc
import SystemIO

/// The client's or the callee's socket of a relayed connection.
struct RelayedSocket {
    let socket: Int32
    /// Bytes not yet written to this side.
    var waiting: ArraySlice<UInt8> = []
    /// Whether this side has finished sending.
    var hasEnded = false
    /// The events that epoll watches for, as EPOLL* bits.
    var watched: UInt32 = 0

    init(_ socket: Int32) { self.socket = socket }

    /// Sends the pending bytes. Returns false if the socket has failed.
    mutating func flush() -> Bool {
        while !waiting.isEmpty {
            let count = waiting.withUnsafeBytes {
                send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
            }
            if count < 0 {
                if errno == EINTR { continue }
                return errno == EAGAIN
            }
            waiting = waiting.dropFirst(count)
        }
        waiting = []
        return true
    }
}

final class RelayConnection {
    enum ForwardingStatus: Equatable {
        case goesOn
        /// Both sides have finished sending.
        case ended
        /// A socket has failed, so the other side is reset.
        case failed
    }

    private(set) var client: RelayedSocket
    private(set) var callee: RelayedSocket
    private var isConnected = false

    init(client: Int32, callee: Int32) {
        self.client = RelayedSocket(client)
        self.callee = RelayedSocket(callee)
    }

    /// Handles the epoll events of one of the connection's sockets.
    ///
    /// - Parameter scratch: a buffer for bytes in transit; its content isn't needed afterwards.
    func handleEvents(_ socket: Int32, _ events: UInt32, _ scratch: UnsafeMutableRawBufferPointer)
        -> ForwardingStatus
    {
        guard isConnected else {
            isConnected = Socket.pendingError(of: callee.socket) == 0
            return isConnected ? .goesOn : .failed
        }
        let isClient = socket == client.socket
        if events & UInt32(MESH_READY_OUT) != 0 {
            guard isClient ? client.flush() : callee.flush() else { return .failed }
        }
        guard events & ~UInt32(MESH_READY_OUT) != 0 else { return .goesOn }
        return isClient
            ? RelayConnection.forward(&client, &callee, scratch)
            : RelayConnection.forward(&callee, &client, scratch)
    }

    /// Forwards one side's input. epoll is level-triggered, so unread input is reported again.
    private static func forward(
        _ from: inout RelayedSocket, _ to: inout RelayedSocket, _ scratch: UnsafeMutableRawBufferPointer
    ) -> ForwardingStatus {
        guard !from.hasEnded, to.waiting.isEmpty else { return .goesOn }
        let count = recv(from.socket, scratch.baseAddress, scratch.count, 0)
        if count < 0 { return errno == EAGAIN || errno == EINTR ? .goesOn : .failed }
        guard count > 0 else {
            from.hasEnded = true
            shutdown(to.socket, Int32(SHUT_WR))
            return to.hasEnded ? .ended : .goesOn
        }
        let sent = send(to.socket, scratch.baseAddress, count, Int32(MSG_NOSIGNAL))
        guard sent >= 0 || errno == EAGAIN || errno == EINTR else { return .failed }
        if sent < count {
            to.waiting = ArraySlice(UnsafeRawBufferPointer(rebasing: scratch[max(0, sent)..<count]))
        }
        return .goesOn
    }

    /// Sets each side's epoll events: input if the other side has no pending bytes, and output if this side has some.
    func updateEpoll(_ epoll: Int32) {
        func wantedEpollEvents(_ side: RelayedSocket, _ other: RelayedSocket) -> UInt32 {
            let reads = !side.hasEnded && other.waiting.isEmpty
            return (reads ? UInt32(MESH_READY_IN) : 0)
                | (side.waiting.isEmpty ? 0 : UInt32(MESH_READY_OUT))
        }
        RelayConnection.updateEpoll(epoll, &client, isConnected ? wantedEpollEvents(client, callee) : 0)
        RelayConnection.updateEpoll(
            epoll, &callee, isConnected ? wantedEpollEvents(callee, client) : UInt32(MESH_READY_OUT))
    }

    private static func updateEpoll(_ epoll: Int32, _ side: inout RelayedSocket, _ events: UInt32) {
        guard events != side.watched else { return }
        mesh_epoll_want(epoll, side.socket, events, side.watched == 0 ? 0 : 1)
        side.watched = events
    }

    func close(isReset: Bool) {
        for socket in [client.socket, callee.socket] {
            if isReset { Socket.abort(socket) } else { Glibc.close(socket) }
        }
    }
}
