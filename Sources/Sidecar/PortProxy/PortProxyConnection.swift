// An outside client and its connection to the workload: plain memory, so that the port proxy moves bytes without counting
// references.

import Glibc
import Identity
import Primitives
import Synchronization
import Workloads

struct PortProxyConnection {
    enum Stage {
        /// The client must first send its PROXY protocol header.
        case awaitingHeader
        /// The workload hasn't answered yet.
        case connecting
        case open
        /// The client or the workload has reset the connection, and the other side is getting its last bytes.
        case resetting
    }

    /// Tells it from an earlier connection in the same memory.
    var number: UInt64
    var listener: Int
    var client: Int32
    var workload: Int32 = -1
    /// The client's endpoint, from the socket or from its proxy's header.
    var source: Endpoint
    var stage: Stage
    var route = PortProxyRoute.client
    /// Bytes that the workload, or the client, hasn't taken yet.
    var toWorkload = PortProxyBuffer()
    var toClient = PortProxyBuffer()
    /// Whether that side has used up its turn, and waits in `PortProxy.again` for the next.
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

    mutating func count(_ bytes: Int, isFromClient: Bool) {
        if isFromClient { received &+= UInt64(bytes) } else { sent &+= UInt64(bytes) }
    }

    subscript(socket isClient: Bool) -> Int32 { isClient ? client : workload }

    /// The bytes that wait for that side.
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

/// How many connections a published port has. The event loop counts down those that it was handed.
final class PortLoad: Sendable {
    private let connections = Atomic(0)

    var count: Int { connections.load(ordering: .relaxed) }

    func add(_ number: Int) { connections.add(number, ordering: .relaxed) }
}

/// A client's connection that leads to a callee, on its way to the event loop.
struct PortProxyArrival: Sendable {
    let socket: Int32
    let client: Endpoint
    let line: Publication
    /// The PROXY protocol header; empty for none.
    let header: [UInt8]
    let load: PortLoad
}

/// The source and destination addresses by which a client reaches the workload, in the order in which they are tried.
enum PortProxyRoute: UInt8, CaseIterable {
    /// From the client's own address, on `veth`.
    case client
    /// From a stand-in address to the workload's own.
    case standIn
    /// From a stand-in address to 127.0.0.1, for programs that listen there alone.
    case loopback
    /// To ::1, for programs that know IPv6 alone.
    case loopbackV6
    /// To the workload's own IPv6 address, for such programs if they are bound to eth0.
    case ownV6

    var next: PortProxyRoute? { PortProxyRoute(rawValue: rawValue + 1) }
}

/// Bytes that wait for a socket: few connections ever have any.
struct PortProxyBuffer {
    private var bytes: UnsafeMutableRawPointer?
    private var start = 0
    private var end = 0

    var isEmpty: Bool { start == end }
    var count: Int { end - start }
    /// Valid until the buffer changes.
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

    /// Sends what there is. False with errno: the socket has failed.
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
