// Copies bytes between the two ends of a connection.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Transport

extension PortProxy {
    // MARK: Bytes

    func changed(
        _ connection: UnsafeMutablePointer<PortProxyConnection>, _ descriptor: Int32, _ events: UInt32
    ) {
        switch connection.pointee.stage {
        case .awaitingHeader: return receiveHeader(connection)
        case .connecting:
            guard descriptor == connection.pointee.workload else { return }
            if Socket.failure(of: descriptor) != 0 {
                byDescriptor[Int(descriptor)] = nil
                close(descriptor)
                connection.pointee.workload = -1
                guard let next = connection.pointee.route.next else { return refusedByProgram(connection) }
                connection.pointee.route = next
                return dial(connection)
            }
            if events & UInt32(MESH_READY_OUT) != 0 {
                joined(connection)
                // This event reported the socket's readiness, and it won't be reported again.
                _ = move(connection, isFromClient: false, isToTheEnd: true)
            }
            return
        case .open: break
        }
        let isClient = descriptor == connection.pointee.client
        let number = connection.pointee.number
        if events & UInt32(MESH_READY_OUT) != 0, !flush(connection, toClient: isClient) { return }
        if events & ~UInt32(MESH_READY_OUT) != 0, connection.pointee.number == number {
            _ = move(connection, isFromClient: isClient, isToTheEnd: events & PortProxy.ended != 0)
        }
    }

    /// Sends the buffered bytes, and then the other side's new input. False: the connection is over.
    func flush(_ connection: UnsafeMutablePointer<PortProxyConnection>, toClient: Bool) -> Bool {
        if toClient {
            if connection.pointee.toClient.isEmpty { return true }
            guard connection.pointee.toClient.send(to: connection.pointee.client) else {
                return fail(connection)
            }
            if !connection.pointee.toClient.isEmpty { return true }
        } else {
            if connection.pointee.toWorkload.isEmpty { return true }
            guard connection.pointee.toWorkload.send(to: connection.pointee.workload) else {
                return fail(connection)
            }
            if !connection.pointee.toWorkload.isEmpty { return true }
        }
        return move(connection, isFromClient: !toClient, isToTheEnd: true)
    }

    /// Forwards one side's input. False: the connection is over.
    ///
    /// - Parameter isToTheEnd: a read that wasn't filled may have more, or an end, behind it.
    func move(
        _ connection: UnsafeMutablePointer<PortProxyConnection>, isFromClient: Bool, isToTheEnd: Bool
    ) -> Bool {
        // Each of a bulk stream's events would add one more turn to every round.
        guard !connection.pointee[isQueued: isFromClient] else { return true }
        let from = isFromClient ? connection.pointee.client : connection.pointee.workload
        let to = isFromClient ? connection.pointee.workload : connection.pointee.client
        var passed = 0
        while isFromClient ? connection.pointee.toWorkload.isEmpty : connection.pointee.toClient.isEmpty {
            let count = recv(from, scratch.baseAddress!, PortProxy.scratchBytes, 0)
            if count > 0 {
                let sent = send(to, scratch.baseAddress!, count, Int32(MSG_NOSIGNAL))
                if isFromClient {
                    connection.pointee.received &+= UInt64(count)
                } else {
                    connection.pointee.sent &+= UInt64(count)
                }
                if sent < count {
                    guard sent >= 0 || errno == EAGAIN else { return fail(connection) }
                    let rest = UnsafeRawBufferPointer(rebasing: scratch[max(0, sent)..<count])
                    if isFromClient {
                        connection.pointee.toWorkload.append(rest)
                    } else {
                        connection.pointee.toClient.append(rest)
                    }
                    return true
                }
                if count < PortProxy.scratchBytes, !isToTheEnd { return true }
                passed += count
                if passed >= SocketEvents.turnBytes {
                    connection.pointee[isQueued: isFromClient] = true
                    again.append((connection, connection.pointee.number, isFromClient))
                    return true
                }
            } else if count == 0 {
                return ended(connection, isClient: isFromClient)
            } else if errno == EAGAIN {
                return true
            } else if errno != EINTR {
                return fail(connection)
            }
        }
        return true
    }

    /// Handles one side's half-close. The other direction stays open.
    func ended(_ connection: UnsafeMutablePointer<PortProxyConnection>, isClient: Bool) -> Bool {
        if isClient {
            connection.pointee.hasClientEnded = true
            shutdown(connection.pointee.workload, Int32(SHUT_WR))
        } else {
            connection.pointee.hasWorkloadEnded = true
            shutdown(connection.pointee.client, Int32(SHUT_WR))
        }
        guard connection.pointee.hasClientEnded, connection.pointee.hasWorkloadEnded else { return true }
        end(connection, .finished, isReset: false)
        return false
    }

    func fail(_ connection: UnsafeMutablePointer<PortProxyConnection>) -> Bool {
        end(connection, .workloadReset, isReset: true)
        return false
    }
}
