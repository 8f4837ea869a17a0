// Creates the unbound sockets of the workload's network namespaces, and keeps them until they are needed.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Transport
import Workloads

/// Creates sockets in the calling thread's network namespace.
private enum UnboundSocketFactory {
    static func makeSocket(_ kind: SocketKind) throws(SystemError) -> Int32 {
        if kind.use == .diagnosis || kind.use == .packets {
            let descriptor = kind.use == .packets ? mesh_packet_socket() : mesh_diagnosis_socket()
            guard descriptor >= 0 else { throw SystemError("socket(\(kind.use))") }
            return descriptor
        }
        let type: Socket.Kind =
            switch kind.use {
            case .streams, .marked, .diagnosis, .packets: .stream
            case .datagrams: .datagrams
            case .errors: .raw(protocol: kind.isIPv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP)
            }
        guard let descriptor = Socket.make(kind.isIPv6 ? AF_INET6 : AF_INET, type, isBlocking: false) else {
            throw SystemError("socket(\(kind.location), \(kind.use))")
        }
        setDefaultOptions(on: descriptor, for: kind)
        return descriptor
    }

    /// Sets the options that every socket of this kind needs. Doing so in advance saves system calls when a connection is made.
    /// Accepted sockets inherit the options.
    private static func setDefaultOptions(on descriptor: Int32, for kind: SocketKind) {
        switch kind.use {
        case .streams, .marked:
            if kind.use == .marked {
                Socket.set(.transparent, on: descriptor)
            }
            Socket.set(.noDelay, on: descriptor)
            // Allow address reuse, because a connection to the workload may use a source port whose previous connection is in
            // TIME_WAIT.
            Socket.set(.reuseAddress, on: descriptor)
            // Allow port reuse, because the program may listen on the source port of an inbound connection, now or later. Sockets
            // in mesh's own namespace get this option only when they need it.
            if kind.use == .streams, kind.location == .workload { Socket.set(.reusePort, on: descriptor) }
            Socket.set(.urgentInline, on: descriptor)
        case .datagrams, .errors, .diagnosis, .packets: break
        }
        // Allow binding IPv6 addresses that are local only through a route and aren't assigned to a device.
        if kind.isIPv6 { Socket.set(.ipv6FreeBind, on: descriptor) }
    }
}

/// Options that only the sidecar uses. glibc's module map leaves out the constants of <linux/in.h> and <linux/in6.h>.
extension Socket.Option {
    static var bindAddressNoPort: Self { .ip(24) }
    static var reusePort: Self { .socketLevel(SO_REUSEPORT) }
    static var ipv6FreeBind: Self { .ipv6(78) }
    static var transparent: Self { .ip(19) }
}

/// The pool of unbound sockets, shared by the threads that create them and the threads that take them, such as the event loop.
///
/// `@unchecked Sendable`: all stored properties are accessed only under `lock`, except the wakeup pipes, which are immutable.
final class SocketPool: @unchecked Sendable {
    private let mesh = WakeupPipe()
    private let workload = WakeupPipe()
    private let lock = ThreadLock()
    /// A kind is added on first use. There are so few kinds that a search is faster than a dictionary.
    private var stocks: [Stock] = []
    private var opened = false

    /// The pooled sockets of one kind.
    private final class Stock {
        let kind: SocketKind
        var sockets: [Int32] = []
        /// The number of sockets to keep, or 0 after a failure. For TCP and UDP, the number doubles, up to a limit, whenever half
        /// of the sockets have been taken.
        var level: Int = 0
        var failure: SystemError?

        init(_ kind: SocketKind) { self.kind = kind }
    }

    private func stock(of kind: SocketKind) -> Stock {
        if let known = stocks.first(where: { $0.kind == kind }) { return known }
        let stock: Stock = Stock(kind)
        stocks.append(stock)
        return stock
    }

    /// A socket pair for waking a thread: `hearing` becomes readable when a byte is written to `ringing`.
    private struct WakeupPipe {
        let hearing: Int32
        let ringing: Int32

        init() {
            (hearing, ringing) = Socket.pair(isBlocking: false) ?? (-1, -1)
        }
    }

    private func wakeupPipe(_ location: SocketKind.TargetNamespace) -> WakeupPipe {
        location == .mesh ? mesh : workload
    }

    /// Returns the descriptor that becomes readable when the thread of that namespace should refill the pool.
    func refillWakeupDescriptor(for location: SocketKind.TargetNamespace) -> Int32 {
        wakeupPipe(location).hearing
    }

    /// Enables the pool. If `keepingReady` is true, mesh-side TCP sockets are created before the first request.
    func enable(prefillsTCPSockets keepingReady: Bool) {
        lock.withLock {
            opened = true
            if keepingReady { stock(of: .meshTCP).level = Limits.blankSocketsMinimum }
        }
    }

    func take(_ kind: SocketKind) throws(SystemError) -> Int32 {
        lock.lock()
        defer { lock.unlock() }
        let stock: Stock = stock(of: kind)
        stock.failure = nil
        let isCommon = kind.use == .streams || kind.use == .datagrams
        if stock.level == 0 { stock.level = isCommon ? Limits.blankSocketsMinimum : 1 }
        let deadline = MonotonicTime.Duration.seconds(2)
        var isWaiting = false
        while stock.sockets.isEmpty {
            if let failure = stock.failure { throw failure }
            guard opened else {
                throw SystemError(
                    "cannot create a socket before the workload's network is ready", code: EAGAIN)
            }
            if isWaiting, !lock.wait(atMost: deadline) {
                throw SystemError("a socket of \(kind.location)", code: ETIMEDOUT)
            }
            if !isWaiting { wake(kind.location) }
            isWaiting = true
        }
        let socket = stock.sockets.removeLast()
        guard stock.level > 0, !isWaiting, stock.sockets.count == stock.level / 2 else { return socket }
        if isCommon { stock.level = min(2 * stock.level, Limits.blankSocketsMaximum) }
        wake(kind.location)
        return socket
    }

    func drainWakeupPipe(_ location: SocketKind.TargetNamespace) {
        var bytes = [UInt8](repeating: 0, count: 64)
        while read(refillWakeupDescriptor(for: location), &bytes, bytes.count) > 0 {}
    }

    /// Creates sockets until the pool reaches its targets. The lock isn't held during system calls.
    func refill(_ location: SocketKind.TargetNamespace) {
        while let stock = lock.withLock({ opened ? mostDepletedStock(location) : nil }) {
            do {
                let socket = try UnboundSocketFactory.makeSocket(stock.kind)
                lock.withLock {
                    stock.sockets.append(socket)
                    lock.notify()
                }
            } catch {
                lock.withLock {
                    stock.failure = error
                    stock.level = 0
                    lock.notify()
                }
            }
        }
    }

    /// Among the socket kinds that are below their target pool size, returns the kind with the fewest sockets. That kind is
    /// refilled first, because the event loop may be waiting for a kind that has run out.
    private func mostDepletedStock(_ location: SocketKind.TargetNamespace) -> Stock? {
        stocks.lazy.filter { $0.kind.location == location && $0.sockets.count < $0.level }
            .min { $0.sockets.count < $1.sockets.count }
    }

    private func wake(_ location: SocketKind.TargetNamespace) {
        var byte: UInt8 = 0
        _ = write(wakeupPipe(location).ringing, &byte, 1)
    }
}
