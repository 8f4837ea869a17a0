// Measures libslirp's sockets for the gate, which decides how their connections end.

import CLinuxShims
import Glibc
import Primitives
import SidecarLogic
import SystemIO
import Workloads

extension UserSpaceStack {
    /// Does the work that depends on libslirp's buffers. Called while the mirror knows what each socket waits for.
    ///
    /// - Returns: the longest time until the next call, in milliseconds; nil for no limit.
    func reviewEnds(_ slirp: SlirpStack) -> Int32? {
        var pause: Int32?
        for flow in gate.flowsUnderReview {
            guard let descriptor = sockets[flow] else { continue }
            var queues = SocketQueues(hasToWrite: slirp.poll.hasToWrite(descriptor))
            if gate.hasDeadline(flow) {
                queues.unread = Socket.unreadByteCount(of: descriptor)
                queues.unacknowledged = Socket.unacknowledgedByteCount(of: descriptor)
                queues.received = UserSpaceStack.receivedByteCount(of: descriptor) ?? 0
                pause = pause ?? 10
            }
            if gate.hasSocketFailed(flow),
                slirp.poll.hideFailure(of: descriptor, hasInput: queues.unread > 0),
                !isTAPBlocked
            {
                pause = 0
            }
            perform(slirp) { $0.review(flow, queues, at: .current(), effects: &$1) }
        }
        releaseFinished(slirp)
        if isBacklogDue { reportBacklog(slirp) }
        return pause
    }

    /// Handles a socket's error or hang-up before libslirp sees it.
    func socketClosed(_ descriptor: Int32, hasError: Bool, _ slirp: SlirpStack) {
        guard let flow = flows[descriptor], flow.flowProtocol == .tcp else { return }
        gate.socketClosed(
            flow, hasError: hasError, hasToWrite: slirp.poll.hasToWrite(descriptor), at: .current())
        // A failed write would make libslirp send a FIN to the far side, or drop what it has read.
        if gate.hasSocketFailed(flow) || hasError && gate.isResetting(flow) {
            _ = slirp.poll.hideFailure(of: descriptor, hasInput: false)
        }
    }

    /// Whether the socket's stream has ended with a FIN after `count` bytes, modulo 2³², all of which libslirp has read.
    func isAtEnd(_ flow: StackFlow, after count: UInt32) -> Bool {
        guard let descriptor = sockets[flow], Socket.unreadByteCount(of: descriptor) == 0 else {
            return false
        }
        // A unix socket has no counter, and the sidecar announces its FIN instead.
        guard isOutsideConnection(flow) else { return true }
        return UserSpaceStack.receivedByteCount(of: descriptor).map(UInt32.init(truncatingIfNeeded:)) == count
            &+ 1
    }

    /// Whether the flow's socket is a TCP socket. Connections to virtual addresses have unix sockets.
    func isOutsideConnection(_ flow: StackFlow) -> Bool {
        flow.flowProtocol == .tcp && !meshRange.contains(flow.destination.address)
    }

    /// The bytes that have arrived at a TCP socket, including a FIN; nil for any other socket.
    private static func receivedByteCount(of descriptor: Int32) -> UInt64? {
        var sent: UInt64 = 0
        var received: UInt64 = 0
        var end: mesh_peer_end = MESH_PEER_GOES_ON
        return mesh_count_bytes(descriptor, &sent, &received, &end) == 0 ? received : nil
    }

    /// Frees what libslirp holds of finished connections. Their FINs were passed on after their last bytes.
    private func releaseFinished(_ slirp: SlirpStack) {
        for flow in gate.takeFinished() {
            if let frame = gate.release(flow) { give(frame, to: slirp, flow: nil) }
        }
    }

    // MARK: After the workload's exit

    /// Closes the outside connections that have sent everything, and tells the sidecar what the others have left.
    private func reportBacklog(_ slirp: SlirpStack) {
        isBacklogDue = false
        guard gate.exchangesEnds else { return report(.settled) }
        var backlog = DrainBacklog()
        for flow in gate.egressConnections {
            guard let descriptor = sockets[flow] else { continue }
            let hasEnded: Bool = gate.hasPassedEnd(flow)
            let unsent: Int = Socket.unsentByteCount(of: descriptor, isFinished: hasEnded)
            if hasEnded, unsent == 0 {
                perform(slirp) { $0.close(flow, as: .finished, effects: &$1) }
            } else {
                backlog += DrainBacklog(connections: 1, bytes: unsent)
            }
        }
        // libslirp doesn't say how much it holds.
        backlog.bytes += sockets.values.count(where: slirp.poll.hasToWrite)
        report(
            .backlog(
                connections: UInt32(clamping: backlog.connections), bytes: UInt32(clamping: backlog.bytes)))
    }

    func abandon(_ slirp: SlirpStack) {
        for flow in gate.egressConnections { perform(slirp) { $0.close(flow, as: .abandoned, effects: &$1) } }
    }
}
