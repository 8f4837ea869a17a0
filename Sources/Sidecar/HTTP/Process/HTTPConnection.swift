import NIOCore
import Primitives
import SidecarProtocol

/// Moves the messages of one HTTP version between a client's pipe and its upstreams.
protocol HTTPMessageRelay: AnyObject {
    /// Does all work that is currently possible. Returns false once the connection is finished, after which the remaining pipes
    /// are closed.
    func run(at now: MonotonicTime) -> Bool
    /// Applies new authorization rules, including to requests in progress. `run` is called afterwards.
    func applyRequestPermissions(_ grant: HTTPRequestPermissions)
    var deadline: MonotonicTime? { get }
    /// The number of the program's bytes that are in the relay's own buffers. Bytes in the pipes aren't counted.
    var heldByteCount: Int { get }
}

/// A client's connection in the HTTP process. The first bytes select the HTTP/1 or HTTP/2 relay, since the client speaks first in both.
final class HTTPConnection {
    let pool: UpstreamPool
    /// The request rules to enforce, or nil for a load-balanced outbound connection.
    private(set) var inspection: InboundHTTPContext?
    private(set) var isOver: Bool = false
    var isScheduled: Bool = false
    private var relay: (any HTTPMessageRelay)?
    /// The time after which input that could still be either HTTP version is treated as HTTP/1.
    private var selectionDeadline: MonotonicTime?

    private static let http2Prefix: [UInt8] = Array("PRI ".utf8)

    init(_ pool: UpstreamPool, inspection: InboundHTTPContext?) {
        self.pool = pool
        self.inspection = inspection
        pool.caller.connection = self
        for upstream in pool.upstreams { upstream.pipe.connection = self }
    }

    var deadline: MonotonicTime? { relay?.deadline ?? selectionDeadline ?? pool.deadline }

    /// The number of bytes from the program that haven't been sent back to the sidecar yet.
    var undeliveredByteCount: Int {
        let piped: Int =
            inspection == nil
            ? pool.upstreams.reduce(pool.caller.input.readableBytes) { $0 + $1.pipe.unsentByteCount }
            : pool.upstreams.reduce(pool.caller.unsentByteCount) { $0 + $1.pipe.input.readableBytes }
        return piped + (relay?.heldByteCount ?? 0)
    }

    func applyRequestPermissions(_ grant: HTTPRequestPermissions) {
        inspection?.grant = grant
        relay?.applyRequestPermissions(grant)
    }

    func processPendingWork(at now: MonotonicTime) {
        guard !isOver else { return }
        if relay == nil {
            pool.openFirstUpstream()
            relay = selectRelay(at: now)
            if relay != nil { selectionDeadline = nil }
        }
        guard !(relay?.run(at: now) ?? (inspection != nil || pool.pruneAndCheckIfClientStaysOpen())) else {
            return
        }
        (isOver, relay) = (true, nil)
        pool.close()
    }

    private func selectRelay(at now: MonotonicTime) -> (any HTTPMessageRelay)? {
        let start: ByteBufferView = pool.caller.input.readableBytesView
        if start.starts(with: Self.http2Prefix) { return HTTP2Relay(pool, inspection: inspection) }
        let program: HTTPProcessStream? = inspection == nil ? nil : pool.upstreams.first?.pipe
        if Self.http2Prefix.starts(with: start), !pool.caller.hasEnded, program?.hasEnded != true {
            if !start.isEmpty { selectionDeadline = selectionDeadline ?? now + .seconds(1) }
            guard let selectionDeadline, selectionDeadline <= now else { return nil }
        }
        guard let inspection, let program else { return HTTP1Balancer(pool) }
        return HTTP1ServerRelay(caller: pool.caller, program: program, inspection)
    }
}
