// Closes the connections of clients from outside the mesh. Covers a normal close (FIN), a reset that follows the remaining data,
// and the exit of the workload's program.

import CLinuxShims
import Glibc
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO

extension PortProxy {
    /// Forwards one side's FIN, leaving the other direction open. Returns false if both directions are now closed.
    func handleEOF(_ connection: UnsafeMutablePointer<PortProxyConnection>, isClient: Bool) -> Bool {
        connection.pointee[hasEnded: isClient] = true
        let sink: Int32 = connection.pointee[socket: !isClient]
        guard connection.pointee[hasEnded: !isClient] else {
            Socket.shutDownWriting(sink)
            return true
        }
        // Disable the reset, so that closing the socket sends a FIN.
        Socket.setResetOnClose(sink, false)
        reportAndClose(connection, .finished, isReset: false)
        return false
    }

    // MARK: Resets

    /// Handles a reset from one side, which is forwarded after the remaining data. Always returns false.
    ///
    /// - Parameter error: the errno that was read from the socket, or 0.
    func handleReset(_ connection: UnsafeMutablePointer<PortProxyConnection>, isClient: Bool, error: Int32)
        -> Bool
    {
        connection.pointee.stage = .resetting
        resets.append(
            PendingConnectionReset(
                connection: connection, number: connection.pointee.number, isToClient: !isClient,
                error: error, hasInput: !connection.pointee[hasEnded: isClient],
                deadline: .forDataBeforeReset(at: .current())))
        return false
    }

    /// Resets each connection whose remaining data has been acknowledged or has stalled.
    func resetDrainedOrStalledConnections(at now: MonotonicTime) {
        var pending: [PendingConnectionReset] = []
        swap(&pending, &resets)
        for var reset in pending where reset.connection.pointee.number == reset.number {
            let connection: UnsafeMutablePointer<PortProxyConnection> = reset.connection
            let sink: Int32 = connection.pointee[socket: reset.isToClient]
            let isAlive: Bool =
                forwardDataBeforeReset(&reset) && !Socket.hasFailed(sink)
            let unsent: Int =
                connection.pointee[unsent: reset.isToClient].count
                + (reset.hasInput
                    ? Socket.unreadByteCount(of: connection.pointee[socket: !reset.isToClient]) : 0)
            let left: Int = unsent + Socket.unacknowledgedByteCount(of: sink)
            if isAlive, left > 0, reset.deadline.checkExpiry(remainingWork: left, at: now) == nil {
                resets.append(reset)
            } else {
                reportAndClose(connection, .workloadReset, isReset: true)
            }
        }
    }

    /// Forwards the data left in the failed socket, which may be megabytes, as fast as the other side accepts it. Returns false
    /// if that side has failed too.
    private func forwardDataBeforeReset(_ reset: inout PendingConnectionReset) -> Bool {
        let connection: UnsafeMutablePointer<PortProxyConnection> = reset.connection
        let source: Int32 = connection.pointee[socket: !reset.isToClient]
        let sink: Int32 = connection.pointee[socket: reset.isToClient]
        while connection.pointee[unsent: reset.isToClient].send(to: sink) {
            guard reset.hasInput, connection.pointee[unsent: reset.isToClient].isEmpty else { return true }
            let count: Int = recv(source, scratch.baseAddress, scratch.count, Int32(MSG_DONTWAIT))
            reset.hasInput = count > 0 || count < 0 && errno == EINTR
            if count > 0 {
                connection.pointee[unsent: reset.isToClient].append(
                    UnsafeRawBufferPointer(rebasing: scratch[..<count]))
                connection.pointee.addToByteCount(count, isFromClient: !reset.isToClient)
            } else if count == 0, Socket.zeroReadMeansFIN(afterError: reset.error) {
                shutdown(sink, Int32(SHUT_WR))
            }
        }
        return false
    }

    // MARK: After the program's exit

    /// Refuses new clients, and closes the UDP sockets so that a successor can bind their ports. Connections stay open.
    func closePorts() {
        stopAccepting()
        _ = runSynchronously { [self] in
            datagrams.closeAllAssociations()
            for index in listeners.indices where listeners[index].descriptor >= 0 {
                if listeners[index].isStream {
                    shutdown(listeners[index].descriptor, Int32(SHUT_RDWR))
                } else {
                    close(listeners[index].descriptor)
                    listeners[index].descriptor = -1
                }
            }
        }
    }

    /// Closes the connections whose clients have been sent all data, and resets those that haven't reached the program. Returns
    /// the backlog of the rest.
    func closeDrainedAndMeasureBacklog() -> DrainBacklog {
        let backlog: DrainBacklog? = runSynchronously { [self] in
            var backlog = DrainBacklog()
            forEachClientConnection { backlog += closeIfDrainedElseMeasureBacklog($0) }
            return backlog
        }
        // If the thread doesn't respond, assume that it still holds data.
        return backlog ?? DrainBacklog(connections: 1, bytes: 1)
    }

    /// Resets all remaining connections, and reports those that had reached the program.
    func resetAllConnections() {
        _ = runSynchronously { [self] in
            forEachClientConnection { reportAndClose($0, .shutdown, isReset: true) }
        }
    }

    private func closeIfDrainedElseMeasureBacklog(_ connection: UnsafeMutablePointer<PortProxyConnection>)
        -> DrainBacklog
    {
        guard connection.pointee.hasReachedProgram else {
            closeWithoutReport(connection, isReset: true)
            return DrainBacklog()
        }
        let isOpen: Bool = connection.pointee.stage == .open
        // Read once more, because the program's FIN may have arrived after the last epoll events.
        if isOpen { _ = forwardInput(connection, isFromClient: false, readsUntilEmpty: true) }
        guard connection.pointee.number != 0 else { return DrainBacklog() }
        let hasEnded: Bool = connection.pointee.hasWorkloadEnded
        let bytes: Int =
            connection.pointee.toClient.count + Socket.unreadByteCount(of: connection.pointee.workload)
            + Socket.unsentByteCount(of: connection.pointee.client, isFinished: hasEnded)
        guard connection.pointee.stage == .open, hasEnded, bytes == 0 else {
            return DrainBacklog(connections: 1, bytes: bytes)
        }
        reportAndClose(connection, .finished, isReset: false)
        return DrainBacklog()
    }
}

/// A connection that will be reset once the surviving side has received the failed side's remaining data.
struct PendingConnectionReset {
    let connection: UnsafeMutablePointer<PortProxyConnection>
    let number: UInt64
    let isToClient: Bool
    /// The errno that was read from the failed socket, or 0.
    let error: Int32
    /// Whether the failed socket may still have data or a FIN to forward.
    var hasInput: Bool
    var deadline: TransferStallTimeout
}
