// The sockets that outlive a sidecar while its program runs: the listeners of the program's own calls, and the calls that find
// none.
//
// Theory of operation
//
//   A sidecar hands each socket over on which it listens in M, under a name that only sidecars understand, and the next one
//   gets them back before anything else. Connections that come in between wait in their queues.
//
//   What finds no socket in M is held by the kernel, as soon as a sidecar is there that knows of it. The sidecar reads what
//   came by the same descriptor, and says when the kernel is to go on. The word has to come from here, since a sidecar may
//   administer no network. What comes without a sidecar waits for the next one. W has such a queue, too.

import CLinuxShims
import Glibc
import SystemIO

struct RetainedSockets {
    private var sockets: [(name: String, descriptor: Int32)] = []
    /// In M.
    var dials = PacketQueue()
    /// In W.
    var packets = PacketQueue()

    /// Each is a descriptor of the launcher's, and the ones beyond are lost with their sidecar.
    static let socketsMaximum = 256

    /// False if the next sidecar has to know of retained sockets before it opens anything itself.
    var isEmpty: Bool { sockets.isEmpty && !dials.isHolding && !packets.isHolding }

    var hasWaitingConnection: Bool {
        sockets.contains {
            Poll.events(of: .input($0.descriptor)) & POLLIN != 0
                && Socket.value(.general(SO_ACCEPTCONN), of: $0.descriptor) == 1
        }
    }

    // MARK: Sockets

    /// - Parameter descriptor: the caller closes it.
    mutating func keep(_ name: String, _ descriptor: Int32) {
        let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 0)
        release(name)
        guard copy >= 0 else { return }
        guard sockets.count < RetainedSockets.socketsMaximum else {
            close(copy)
            return
        }
        sockets.append((name, copy))
    }

    mutating func release(_ name: String) {
        guard let index = sockets.firstIndex(where: { $0.name == name }) else { return }
        close(sockets.remove(at: index).descriptor)
    }

    func handOver(_ send: (String, Int32) -> Void) {
        for socket in sockets { send(socket.name, socket.descriptor) }
    }

    // MARK: The sidecar's end

    /// The dials that the sidecar was holding get no answer now: the connecting side retries by itself.
    func sidecarEnded() {
        for queue in [dials, packets] where queue.isHolding { _ = mesh_forget_dials(queue.socket) }
    }

    /// Closes everything, for a sidecar that knows nothing of retained sockets and couldn't open their addresses.
    mutating func giveUp() {
        for socket in sockets { close(socket.descriptor) }
        sockets = []
        dials.end()
        packets.end()
    }
}

/// Packets that the kernel holds in one network namespace, until the sidecar has seen them.
struct PacketQueue {
    /// A netlink socket of that namespace, which this value owns; -1 where there is none, or the kernel can't hold anything.
    var socket: Int32 = -1
    private(set) var isHolding = false

    /// - Parameter own: the workload's address for W, 0 for M.
    /// - Returns: where the sidecar hears of them; nil where nothing is held.
    mutating func begin(own: UInt32) -> Int32? {
        if socket >= 0, !isHolding, mesh_hold_dials(socket, own) != 0 { end() }
        isHolding = socket >= 0
        return isHolding ? socket : nil
    }

    func judge(_ number: UInt32, passes: Bool) {
        if isHolding { _ = mesh_release_dial(socket, number, passes ? 1 : 0) }
    }

    mutating func end() {
        if socket >= 0 { close(socket) }
        socket = -1
        isHolding = false
    }
}
