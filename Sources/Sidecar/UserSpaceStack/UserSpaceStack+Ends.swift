// Measures the queues of libslirp's sockets for `StackPacketFilter`, which decides how their connections are closed.

import CLinuxShims
import Glibc
import Primitives
import SidecarLogic
import SystemIO
import Workloads

extension UserSpaceStack {
    /// Passes the state of libslirp's buffers to `StackPacketFilter`, which needs it to continue shutting down the connections
    /// that are closing. Call this while `SlirpEpollAdapter` holds the events that libslirp requested for this polling round.
    ///
    /// - Returns: the maximum time until the next call, in milliseconds, or nil for no limit.
    func reportSocketQueuesToGate(_ slirp: SlirpStack) -> Int32? {
        var pause: Int32?
        for flow in gate.flowsUnderReview {
            guard let descriptor = sockets[flow] else { continue }
            var queues = SocketQueueState(hasToWrite: slirp.poll.hasPendingWrite(descriptor))
            if gate.hasShutdownDeadline(flow) {
                queues.unread = Socket.unreadByteCount(of: descriptor)
                queues.unacknowledged = Socket.unacknowledgedByteCount(of: descriptor)
                queues.received = UserSpaceStack.receivedByteCount(of: descriptor) ?? 0
                pause = pause ?? 10
            }
            if gate.hasSocketFailed(flow),
                slirp.poll.hideSocketErrorFromSlirp(
                    descriptor: descriptor, hasUnreadInput: queues.unread > 0),
                !isTAPBlocked
            {
                pause = 0
            }
            updateGateAndPerformEffects(slirp) {
                $0.advanceConnectionShutdown(flow, queues, at: .current(), effects: &$1)
            }
        }
        releaseFinishedConnections(slirp)
        if isBacklogDue { closeDrainedFlowsAndReportBacklog(slirp) }
        return pause
    }

    /// Handles a socket's error or hang-up before libslirp sees it.
    func handleSocketHangUp(_ descriptor: Int32, hasError: Bool, _ slirp: SlirpStack) {
        guard let flow = flows[descriptor], flow.flowProtocol == .tcp else { return }
        gate.handleSocketHangUp(
            flow, hasError: hasError, hasToWrite: slirp.poll.hasPendingWrite(descriptor), at: .current())
        // Hide the socket's error from libslirp. After a failed write, libslirp would drop buffered data, or send a FIN to the
        // connection's other end.
        if gate.hasSocketFailed(flow) || hasError && gate.isResetting(flow) {
            _ = slirp.poll.hideSocketErrorFromSlirp(descriptor: descriptor, hasUnreadInput: false)
        }
    }

    /// Returns whether the socket received a FIN after `count` bytes (modulo 2³²), and libslirp has read them all.
    func hasSlirpReadAllDataBeforeFIN(on flow: StackFlowKey, byteCount count: UInt32) -> Bool {
        guard let descriptor = sockets[flow], Socket.unreadByteCount(of: descriptor) == 0 else {
            return false
        }
        // A Unix socket has no byte counter. For such a socket, the sidecar announces the FIN with a message instead.
        guard isEgressTCPFlow(flow) else { return true }
        return UserSpaceStack.receivedByteCount(of: descriptor).map(UInt32.init(truncatingIfNeeded:)) == count
            &+ 1
    }

    /// Returns whether the flow is a TCP connection to outside the mesh. Connections to virtual IPs use Unix sockets instead.
    func isEgressTCPFlow(_ flow: StackFlowKey) -> Bool {
        flow.flowProtocol == .tcp && !meshRange.contains(flow.destination.address)
    }

    /// Returns the number of bytes that a TCP socket has received, counting a FIN as one, or nil for any other socket.
    private static func receivedByteCount(of descriptor: Int32) -> UInt64? {
        var sent: UInt64 = 0
        var received: UInt64 = 0
        var end: mesh_peer_end = MESH_PEER_GOES_ON
        return mesh_count_bytes(descriptor, &sent, &received, &end) == 0 ? received : nil
    }

    /// Releases libslirp's state for finished connections, whose data and FINs have all been forwarded.
    private func releaseFinishedConnections(_ slirp: SlirpStack) {
        for flow in gate.takeFinishedTCPFlows() {
            if let frame = gate.makeRSTFrame(forFinishedFlow: flow) { feedFrame(frame, to: slirp, flow: nil) }
        }
    }

    // MARK: After the workload's exit

    /// Closes the egress connections that have sent all their data, and reports the backlog of the rest to the sidecar.
    private func closeDrainedFlowsAndReportBacklog(_ slirp: SlirpStack) {
        isBacklogDue = false
        guard gate.exchangesEnds else { return sendReportToSidecar(.settled) }
        var backlog = DrainBacklog()
        for flow in gate.egressConnections {
            guard let descriptor = sockets[flow] else { continue }
            let hasEnded: Bool = gate.hasForwardedFIN(flow)
            let unsent: Int = Socket.unsentByteCount(of: descriptor, isFinished: hasEnded)
            if hasEnded, unsent == 0 {
                updateGateAndPerformEffects(slirp) { $0.closeConnection(flow, as: .finished, effects: &$1) }
            } else {
                backlog += DrainBacklog(connections: 1, bytes: unsent)
            }
        }
        // libslirp doesn't report how much data it has buffered for a socket. So count one byte for each socket that has any.
        backlog.bytes += sockets.values.count(where: slirp.poll.hasPendingWrite)
        sendReportToSidecar(
            .backlog(
                connections: UInt32(clamping: backlog.connections), bytes: UInt32(clamping: backlog.bytes)))
    }

    func resetAllEgressConnections(_ slirp: SlirpStack) {
        for flow in gate.egressConnections {
            updateGateAndPerformEffects(slirp) { $0.closeConnection(flow, as: .abandoned, effects: &$1) }
        }
    }
}
