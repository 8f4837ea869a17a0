// An outside client's connection, and the matching connection to the workload. The values are stored in manually managed memory,
// so that forwarding involves no reference counting.

import Glibc
import Identity
import Primitives
import Synchronization
import Workloads

struct PortProxyConnection {
    enum Stage {
        /// The client must first send its PROXY protocol header.
        case awaitingHeader
        /// The connection to the workload isn't established yet.
        case connecting
        case open
        /// The client or the workload has reset the connection, and the other side is still receiving the remaining data.
        case resetting
    }

    /// A unique number that distinguishes this connection from earlier ones stored in the same memory; 0 once it is closed.
    var number: UInt64
    var listener: Int
    var client: Int32
    var workload: Int32 = -1
    /// The client's endpoint, from the socket or from its proxy's header.
    var source: Endpoint
    var stage: Stage
    var route = PortProxyAddressingMode.client
    /// The data that hasn't been sent to the workload, or to the client, yet.
    var toWorkload = PortProxyBuffer()
    var toClient = PortProxyBuffer()
    /// Whether reading from the client has paused to let other connections run, and is queued in `PortProxy.again`.
    /// `isWorkloadQueued` says the same about reading from the workload.
    var isClientQueued = false
    var isWorkloadQueued = false
    var hasClientEnded = false
    var hasWorkloadEnded = false
    var sent: UInt64 = 0
    var received: UInt64 = 0
    let since: MonotonicTime

    init(number: UInt64, listener: Int, client: Int32, source: Endpoint, stage: Stage, since: MonotonicTime) {
        self.number = number
        self.listener = listener
        self.client = client
        self.source = source
        self.stage = stage
        self.since = since
    }

    var hasReachedProgram: Bool { stage == .open || stage == .resetting }

    mutating func addToByteCount(_ bytes: Int, isFromClient: Bool) {
        if isFromClient { received &+= UInt64(bytes) } else { sent &+= UInt64(bytes) }
    }

    subscript(socket isClient: Bool) -> Int32 { isClient ? client : workload }

    /// The data that is waiting to be sent to the client if `isClient` is true, or else to the workload.
    subscript(unsent isClient: Bool) -> PortProxyBuffer {
        get { isClient ? toClient : toWorkload }
        set { if isClient { toClient = newValue } else { toWorkload = newValue } }
    }

    subscript(hasEnded isClient: Bool) -> Bool {
        get { isClient ? hasClientEnded : hasWorkloadEnded }
        set { if isClient { hasClientEnded = newValue } else { hasWorkloadEnded = newValue } }
    }

    subscript(isQueued isClient: Bool) -> Bool {
        get { isClient ? isClientQueued : isWorkloadQueued }
        set { if isClient { isClientQueued = newValue } else { isWorkloadQueued = newValue } }
    }
}

/// Counts the connections at a published port. The port proxy's thread hands some connections to the event loop, which then
/// decrements the count for them.
final class PublishedPortConnectionCounter: Sendable {
    private let connections = Atomic(0)

    var count: Int { connections.load(ordering: .relaxed) }

    func adjustCount(by number: Int) { connections.add(number, ordering: .relaxed) }
}

/// An outside client's connection that must be forwarded to another workload. The port proxy's thread hands such a connection to
/// the event loop.
struct CrossWorkloadClientConnection: Sendable {
    let socket: Int32
    let client: Endpoint
    let line: PortPublication
    /// The PROXY protocol header to send first, or an empty array.
    let header: [UInt8]
    let load: PublishedPortConnectionCounter
}

/// A choice of source and destination address for connecting an outside client to the workload. The cases are tried in order.
enum PortProxyAddressingMode: UInt8, CaseIterable {
    /// Connect from the client's real address. Available only if the workload's network uses a veth pair.
    case client
    /// Connect to the workload's own address, from a substitute address that represents the client.
    case standIn
    /// Connect to 127.0.0.1 from a substitute for the client's address. This reaches programs that listen only on 127.0.0.1.
    case loopback
    /// To ::1, for programs that listen only on IPv6.
    case loopbackV6
    /// To the workload's own IPv6 address, for IPv6-only programs that are bound to eth0.
    case ownV6

    var next: PortProxyAddressingMode? { PortProxyAddressingMode(rawValue: rawValue + 1) }
}

/// A buffer of data that a socket couldn't accept yet. Few connections ever need one.
struct PortProxyBuffer {
    private var bytes: UnsafeMutableRawPointer?
    private var start = 0
    private var end = 0

    var isEmpty: Bool { start == end }
    var count: Int { end - start }
    /// The unsent bytes. The pointer is valid until the buffer is modified.
    var pending: UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(start: bytes.map { $0 + start }, count: count)
    }

    mutating func append(_ more: UnsafeRawBufferPointer) {
        guard !more.isEmpty else { return }
        let grown = malloc(count + more.count)!
        if let bytes { memcpy(grown, bytes + start, count) }
        memcpy(grown + count, more.baseAddress!, more.count)
        free(bytes)
        (bytes, end, start) = (grown, count + more.count, 0)
    }

    /// Sends as much buffered data as the socket accepts. Returns false with errno set if the socket has failed.
    mutating func send(to socket: Int32) -> Bool {
        while let bytes, start < end {
            let sent = Glibc.send(socket, bytes + start, end - start, Int32(MSG_NOSIGNAL))
            if sent >= 0 {
                start += sent
            } else if errno == EAGAIN {
                return true
            } else if errno != EINTR {
                return false
            }
        }
        clear()
        return true
    }

    mutating func clear() {
        free(bytes)
        bytes = nil
        start = 0
        end = 0
    }
}
