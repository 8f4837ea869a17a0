// The connection of a session, on the event loop's own epoll: by TCP, or a unix socket where both sidecars are the same
// user's on one host. Over that one sockets of workloads go, too.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

/// The owner of the session on a `LinkSocket`.
protocol LinkSocketHandler: AnyObject {
    /// The bytes are gone when this returns: their storage is used for the next read.
    func socketRead(_ bytes: inout ByteBuffer)
    /// There is room again after `hasRoom` was false, or `hasTurnQueued` true.
    func socketHasRoom()
    /// The last call, once, and never from inside a call to the socket.
    func socketClosed(_ socket: LinkSocket, _ why: String)
}

/// Writes at once what the kernel takes, and keeps the rest. Belongs to its event loop.
final class LinkSocket: SocketHandler {
    /// -1 once it is closed.
    private(set) var descriptor: Int32
    private let events: SocketEvents
    /// Kept until the socket is closed: a goodbye leaves after everybody else has let the link go.
    private var user: (any LinkSocketHandler)?

    private var unsent: [ByteBuffer] = []
    private(set) var unsentByteCount = 0
    /// False from `outputBytesMaximum` unsent bytes on, until no more than `outputBytesLow` are left.
    private(set) var hasRoom = true
    /// On a slow link: the kernel has a turn that it hasn't sent yet. It would add far more to its last packet.
    private(set) var hasTurnQueued = false
    private var awaitsRoom = false
    private var pacing = SocketPace()
    /// Nothing is written any more: a FIN follows what is unsent.
    private var isFinished = false

    let isLocal: Bool
    /// Descriptors that leave with the next bytes, and those that came and nobody has taken yet.
    private var lent: [Int32] = []
    private var borrowed: [Int32] = []
    /// The kernel takes no descriptors for the moment, though there is room for bytes.
    private var isResting = false

    /// - Parameter descriptor: a connected socket, the object's from now on.
    init(_ descriptor: Int32, _ events: SocketEvents, user: any LinkSocketHandler) {
        self.descriptor = descriptor
        self.events = events
        self.user = user
        isLocal = Socket.value(.general(SO_DOMAIN), of: descriptor) == AF_UNIX
        guard !isLocal else { return }
        // A connection works without each of these options.
        Socket.set(.noDelay, on: descriptor)
        Socket.set(.tcp(SocketPace.notSentLowWater), to: 128 << 10, on: descriptor)
        // Of Linux 6.15. Without it TCP doubles its waits up to 120 s.
        Socket.set(
            .tcp(LinkSocket.retransmissionMaximum), to: Int32(Limits.retransmissionDuration.milliseconds),
            on: descriptor)
    }

    deinit {
        if descriptor >= 0 { Glibc.close(descriptor) }
        for other in lent + borrowed { Glibc.close(other) }
    }

    /// TCP_RTO_MAX_MS, which glibc's module doesn't show.
    static let retransmissionMaximum: Int32 = 44

    /// Watches the socket from now on.
    func begin() {
        if !events.watchAll(SocketEvents.input, of: descriptor, for: self) {
            close("cannot poll the socket: \(SystemError("epoll_ctl"))")
        }
    }

    var remoteEndpoint: Endpoint? { descriptor < 0 ? nil : Socket.peerEndpoint(of: descriptor) }

    func ready(_ events: UInt32) {
        guard descriptor >= 0 else { return }
        if events & SocketEvents.output != 0, awaitsRoom { flush() }
        // An end or a failure is found by reading, after the bytes before it.
        if events & ~SocketEvents.output != 0, descriptor >= 0 { read() }
    }

    /// Reads once a turn, so that other sockets have theirs. epoll reports the rest again.
    private func read() {
        switch isLocal ? events.read(descriptor, taking: &borrowed) : events.read(descriptor) {
        case .bytes(var bytes, _): user?.socketRead(&bytes)
        case .nothing: break
        case .end: close("the peer closed the connection")
        case .failure(let code): close("\(SystemError("read", code: code))")
        }
    }

    // MARK: Descriptors

    /// A copy of it leaves with the next bytes, or before.
    func lend(_ other: Int32) {
        let copy = fcntl(other, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { return close("\(SystemError("cannot pass on a workload's connection"))") }
        lent.append(copy)
    }

    /// Takes the descriptor that arrived first.
    func borrow() -> Int32? { borrowed.isEmpty ? nil : borrowed.removeFirst() }

    /// Sends all lent descriptors, each batch with at least one byte.
    ///
    /// - Returns: how many bytes left, or -1 where the connection has failed.
    private func sendLent() -> Int {
        var total = 0
        while !lent.isEmpty, let first = unsent.first {
            let some = Array(lent.prefix(Int(MESH_DESCRIPTORS_MAXIMUM)))
            let size = some.count < lent.count ? 1 : first.readableBytes
            let sent = first.withUnsafeReadableBytes {
                mesh_send(descriptor, $0.baseAddress, size, some, some.count)
            }
            guard sent > 0 else {
                // Too many are on their way between all processes of this user.
                if sent < 0, errno == ETOOMANYREFS {
                    rest()
                    return total
                }
                return sent == 0 || errno == EAGAIN ? total : -1
            }
            total += sent
            for other in some { Glibc.close(other) }
            lent.removeFirst(some.count)
            unsent[0].moveReaderIndex(forwardBy: sent)
            if unsent[0].readableBytes == 0 { unsent.removeFirst() }
        }
        return total
    }

    private func rest() {
        isResting = true
        events.later(.milliseconds(10)) { [self] in
            isResting = false
            if descriptor >= 0 { flush() }
        }
    }

    // MARK: Writing

    var pace: LinkPace { pacing.pace }
    var isBBRRefused: Bool { pacing.isBBRRefused }

    /// Called before large payloads are sealed.
    func adjustPace() { if !isLocal, descriptor >= 0 { pacing.adjust(descriptor) } }

    func write(_ bytes: ByteBuffer) {
        guard descriptor >= 0, !isFinished else { return }
        let isBehindOthers: Bool = awaitsRoom && !unsent.isEmpty
        unsent.append(bytes)
        unsentByteCount += bytes.readableBytes
        if isBehindOthers { tellRoom() } else { flush() }
    }

    /// Bytes that the kernel doesn't take now are sent once it reports room.
    private func flush() {
        guard !isResting else { return tellRoom() }
        var count = lent.isEmpty ? 0 : sendLent()
        if lent.isEmpty, !unsent.isEmpty, count >= 0 {
            let more = SocketEvents.send(&unsent, to: descriptor, isLast: false)
            count = more < 0 ? more : count + more
        }
        // A failure is found by reading, after what the peer has said last.
        if count < 0 { unsent = [] }
        unsentByteCount = unsent.isEmpty ? 0 : unsentByteCount - count
        let hadTurnQueued: Bool = hasTurnQueued
        hasTurnQueued =
            pace.isSlow
            && (!unsent.isEmpty
                || (hadTurnQueued || count > Session.coalescedBytesMaximum)
                    && Poll.events(of: .output(descriptor)) == 0)
        if hadTurnQueued, !hasTurnQueued { user?.socketHasRoom() }
        if awaitsRoom != ((!unsent.isEmpty || hasTurnQueued) && !isResting) {
            awaitsRoom.toggle()
            events.change(
                descriptor, to: awaitsRoom ? SocketEvents.input | SocketEvents.output : SocketEvents.input)
        }
        if unsent.isEmpty, isFinished { shutdown(descriptor, Int32(SHUT_WR)) }
        tellRoom()
    }

    private func tellRoom() {
        if hasRoom {
            hasRoom = unsentByteCount < PeerLink.outputBytesMaximum
        } else if unsentByteCount <= PeerLink.outputBytesLow {
            hasRoom = true
            user?.socketHasRoom()
        }
    }

    // MARK: The end

    /// Ends this half, after what was written.
    func finish() {
        guard !isFinished, descriptor >= 0 else { return }
        isFinished = true
        if unsent.isEmpty { shutdown(descriptor, Int32(SHUT_WR)) }
    }

    /// Closes at once, and drops unsent bytes.
    func close(_ why: String = "closed locally") {
        guard descriptor >= 0 else { return }
        events.forget(descriptor)
        Glibc.close(descriptor)
        descriptor = -1
        unsent = []
        events.eventLoop.assumeIsolated().execute { [self] in
            let user = user
            self.user = nil
            user?.socketClosed(self, why)
        }
    }
}
