// The sockets and packet queues that the launcher holds open while a sidecar is replaced: the listeners for the program's
// outgoing connections, and the connection attempts that have no listener yet.
//
// Theory of operation
//
//   A sidecar passes the launcher each socket on which it listens in the mesh-side network namespace (M), under an opaque name.
//   The next sidecar receives them first. Connections made in between wait in the listen backlogs.
//
//   The kernel queues packets that match no socket in M, once a sidecar that supports this has started. The sidecar reads them
//   from the same descriptor, and decides when to release them. The launcher issues that verdict, because a sidecar has no
//   network administration rights. Packets that arrive without a sidecar wait for the next one. The workload's namespace (W) has
//   such a queue too.

import CLinuxShims
import Glibc
import SystemIO

struct SidecarHandoverSockets {
    private var sockets: [(name: String, descriptor: Int32)] = []
    /// The kernel queue that holds the program's connection attempts while the sidecar has no listener for them yet. The queue is
    /// in the mesh's network namespace, not in the workload's.
    var dials = KernelPacketQueue()
    /// The packet queue in the workload's network namespace.
    var packets = KernelPacketQueue()

    /// The maximum number of retained sockets, each of which uses one of the launcher's descriptors. Sockets beyond this limit
    /// close when their sidecar exits.
    static let socketsMaximum = 256

    /// Whether no socket or packet queue is retained. If any is, the launcher waits for the next sidecar's protocol version
    /// before it sends the network setup.
    var isEmpty: Bool { sockets.isEmpty && !dials.isHolding && !packets.isHolding }

    var hasWaitingConnection: Bool {
        sockets.contains {
            Poll.pendingEvents(of: .input($0.descriptor)) & POLLIN != 0
                && Socket.value(.socketLevel(SO_ACCEPTCONN), of: $0.descriptor) == 1
        }
    }

    // MARK: Sockets

    /// Retains a duplicate of `descriptor` under `name`, unless `socketsMaximum` is reached. `descriptor` itself stays open.
    mutating func retainDuplicate(named name: String, of descriptor: Int32) {
        let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 0)
        closeSocket(named: name)
        guard copy >= 0 else { return }
        guard sockets.count < SidecarHandoverSockets.socketsMaximum else {
            close(copy)
            return
        }
        sockets.append((name, copy))
    }

    mutating func closeSocket(named name: String) {
        guard let index = sockets.firstIndex(where: { $0.name == name }) else { return }
        close(sockets.remove(at: index).descriptor)
    }

    func forEachSocket(_ send: (String, Int32) -> Void) {
        for socket in sockets { send(socket.name, socket.descriptor) }
    }

    // MARK: Sidecar exit

    /// Discards all queued packets, including the connection attempts that the exited sidecar was handling. The side that made a
    /// TCP connection attempt will retransmit its packet.
    func discardQueuedConnectionAttempts() {
        for queue in [dials, packets] where queue.isHolding { _ = mesh_forget_dials(queue.socket) }
    }

    /// Closes all sockets and packet queues. This frees the sockets' addresses for a new sidecar that can't take over the open
    /// sockets, and has to bind its own.
    mutating func closeAll() {
        for socket in sockets { close(socket.descriptor) }
        sockets = []
        dials.stopQueueing()
        packets.stopQueueing()
    }
}

/// A kernel queue that holds packets in one network namespace until the sidecar has inspected them.
struct KernelPacketQueue {
    /// The netlink socket of the queue, which this value owns; -1 if there is none or the kernel can't queue packets.
    var socket: Int32 = -1
    private(set) var isHolding = false

    /// Starts queueing packets.
    ///
    /// - Parameter own: the workload's IP address if the queue is in the workload's network namespace, or 0 if it is in the mesh's.
    /// - Returns: the socket from which the sidecar reads queued packets, or nil if queueing is unavailable.
    mutating func startQueueingPackets(workloadAddress own: UInt32) -> Int32? {
        if socket >= 0, !isHolding, mesh_hold_dials(socket, own) != 0 { stopQueueing() }
        isHolding = socket >= 0
        return isHolding ? socket : nil
    }

    func setVerdict(_ number: UInt32, passes: Bool) {
        if isHolding { _ = mesh_release_dial(socket, number, passes ? 1 : 0) }
    }

    mutating func stopQueueing() {
        if socket >= 0 { close(socket) }
        socket = -1
        isHolding = false
    }
}
