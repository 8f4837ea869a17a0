// Copies bytes between the two ends of a connection.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Transport

extension PortProxy {
    // MARK: Forwarding data

    func handleSocketEvent(
        _ connection: UnsafeMutablePointer<PortProxyConnection>, _ descriptor: Int32, _ events: UInt32
    ) {
        switch connection.pointee.stage {
        case .awaitingHeader: return receiveProxyProtocolHeader(connection)
        case .connecting:
            guard descriptor == connection.pointee.workload else { return }
            if Socket.pendingError(of: descriptor) != 0 {
                byDescriptor[Int(descriptor)] = nil
                close(descriptor)
                connection.pointee.workload = -1
                guard let next = connection.pointee.route.next else {
                    return handleConnectionRefusedByProgram(connection)
                }
                connection.pointee.route = next
                return connectToWorkload(connection)
            }
            if events & UInt32(MESH_READY_OUT) != 0 {
                let number: UInt64 = connection.pointee.number
                handleConnected(connection)
                guard connection.pointee.number == number else { return }
                // Read from the workload now, because edge-triggered epoll won't report input that arrived with this event again.
                _ = forwardInput(connection, isFromClient: false, readsUntilEmpty: true)
            }
            return
        case .resetting: return
        case .open: break
        }
        let isClient = descriptor == connection.pointee.client
        let number = connection.pointee.number
        if events & UInt32(MESH_READY_ERR) != 0, Socket.hasFailed(descriptor) {
            _ = handleReset(connection, isClient: isClient, error: 0)
            return
        }
        if events & UInt32(MESH_READY_OUT) != 0, !flush(connection, toClient: isClient) { return }
        if events & ~UInt32(MESH_READY_OUT) != 0, connection.pointee.number == number {
            _ = forwardInput(
                connection, isFromClient: isClient, readsUntilEmpty: events & PortProxy.readsUntilEmpty != 0)
        }
    }

    /// Sends the data that is buffered for one side. If all of it is sent, forwards more input from the other side. Returns false
    /// if the connection has ended.
    func flush(_ connection: UnsafeMutablePointer<PortProxyConnection>, toClient: Bool) -> Bool {
        if connection.pointee[unsent: toClient].isEmpty { return true }
        let socket: Int32 = connection.pointee[socket: toClient]
        guard connection.pointee[unsent: toClient].send(to: socket) else {
            return handleReset(connection, isClient: toClient, error: errno)
        }
        if !connection.pointee[unsent: toClient].isEmpty { return true }
        return forwardInput(connection, isFromClient: !toClient, readsUntilEmpty: true)
    }

    /// Forwards one side's input to the other. Returns false if the connection has ended.
    ///
    /// - Parameter isToTheEnd: whether to keep reading after a short read, because more data or an EOF may follow.
    func forwardInput(
        _ connection: UnsafeMutablePointer<PortProxyConnection>, isFromClient: Bool,
        readsUntilEmpty isToTheEnd: Bool
    ) -> Bool {
        guard connection.pointee.stage == .open else { return false }
        // Skip a side whose next read is already queued in `again`. Otherwise each event of a bulk transfer would queue that side
        // once more.
        guard !connection.pointee[isQueued: isFromClient], !connection.pointee[hasEnded: isFromClient] else {
            return true
        }
        let from: Int32 = connection.pointee[socket: isFromClient]
        let to: Int32 = connection.pointee[socket: !isFromClient]
        var passed = 0
        while connection.pointee[unsent: !isFromClient].isEmpty {
            let count = recv(from, scratch.baseAddress!, PortProxy.scratchBytes, 0)
            if count > 0 {
                let sent = send(to, scratch.baseAddress!, count, Int32(MSG_NOSIGNAL))
                connection.pointee.addToByteCount(count, isFromClient: isFromClient)
                if sent < count {
                    guard sent >= 0 || errno == EAGAIN else {
                        return handleReset(connection, isClient: !isFromClient, error: errno)
                    }
                    connection.pointee[unsent: !isFromClient].append(
                        UnsafeRawBufferPointer(rebasing: scratch[max(0, sent)..<count]))
                    return true
                }
                if count < PortProxy.scratchBytes, !isToTheEnd { return true }
                passed += count
                if passed >= SocketEventDispatcher.turnBytes {
                    connection.pointee[isQueued: isFromClient] = true
                    again.append((connection, connection.pointee.number, isFromClient))
                    return true
                }
            } else if count == 0 {
                return handleEOF(connection, isClient: isFromClient)
            } else if errno == EAGAIN {
                return true
            } else if errno != EINTR {
                return handleReset(connection, isClient: isFromClient, error: errno)
            }
        }
        return true
    }
}
