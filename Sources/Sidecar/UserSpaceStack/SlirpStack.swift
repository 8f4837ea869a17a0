import CSlirp
import Glibc
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

/// The receiver of libslirp's callbacks, which are always invoked from within a `SlirpStack` method.
protocol SlirpDelegate: AnyObject {
    /// Called with an Ethernet frame to send to the workload.
    func slirpDidEmitFrame(_ frame: UnsafeRawBufferPointer)
    func slirpDidOpenSocket(_ descriptor: Int32)
    func slirpWillCloseSocket(_ descriptor: Int32)
    func slirpDidReportError(_ message: String)
}

/// A wrapper for libslirp 4.7, configured for the workload's network. Like libslirp, it isn't thread-safe.
final class SlirpStack {
    private let library: SlirpLibrary
    private let slirp: OpaquePointer
    let poll: SlirpEpollAdapter
    private let context: Unmanaged<Context>

    /// The context of the C callbacks. libslirp keeps pointers to it and to the table of callbacks.
    fileprivate final class Context {
        let poll: SlirpEpollAdapter
        unowned let delegate: any SlirpDelegate
        let callbacks: UnsafeMutablePointer<SlirpCb>

        init(poll: SlirpEpollAdapter, delegate: any SlirpDelegate) {
            self.poll = poll
            self.delegate = delegate
            callbacks = .allocate(capacity: 1)
            callbacks.initialize(to: SlirpStack.makeCallbackTable())
        }
    }

    /// Returns nil if libslirp rejects the settings, which would be a programming error.
    init?(
        _ library: SlirpLibrary, range: VirtualAddressRange, poll: SlirpEpollAdapter,
        delegate: any SlirpDelegate
    ) {
        let context = Unmanaged.passRetained(Context(poll: poll, delegate: delegate))
        var config = SlirpConfig()
        config.version = 4
        config.in_enabled = true
        config.in6_enabled = false
        config.vnetwork = networkOrder(IPv4Address(number: range.first))
        config.vnetmask = networkOrder(IPv4Address(number: VirtualAddressRange.mask))
        config.vhost = networkOrder(range.gateway)
        config.vnameserver = networkOrder(range.unusedNameServer)
        config.if_mtu = UserSpaceStackNetwork.transmissionUnit
        config.if_mru = SlirpStack.receiveUnit
        config.disable_host_loopback = true
        config.disable_dns = true
        config.disable_dhcp = true
        config.enable_emu = false
        guard let slirp = library.new(&config, context.takeUnretainedValue().callbacks, context.toOpaque())
        else {
            context.release()
            return nil
        }
        self.library = library
        self.slirp = slirp
        self.poll = poll
        self.context = context
    }

    func inputFrame(_ frame: UnsafeRawBufferPointer) {
        library.input(slirp, frame.baseAddress, Int32(frame.count))
    }

    /// Redirects future connections to `endpoint` to the Unix socket at `path`.
    func redirectConnections(to endpoint: IPv4Endpoint, toUnixSocket path: String) {
        var address = networkOrder(endpoint.address)
        _ = library.addUnix(slirp, path, &address, Int32(endpoint.port))
    }

    /// Registers libslirp's sockets with `poll`, and returns the maximum time to wait, in milliseconds.
    ///
    /// - Parameter change: runs between two steps. Before it, libslirp tells `poll` which events each socket needs. After it,
    ///   epoll is updated for the sockets that need no events.
    func registerSocketsForPolling(beforeEpollUpdate change: () -> Void) -> UInt32 {
        poll.beginPollRound()
        var timeout = UInt32.max
        library.fillPolls(
            slirp, &timeout,
            { descriptor, events, opaque in
                Context.fromOpaquePointer(opaque).poll.registerInterest(
                    descriptor: descriptor, slirpEvents: events)
            },
            context.toOpaque())
        change()
        poll.endPollRound()
        return SlirpClock.realMilliseconds(fromSlirpMilliseconds: timeout)
    }

    /// Runs libslirp's timers and, if `socketsToo` is true, handles the ready sockets. Pass false while the workload's TAP device
    /// is full.
    func runTimers(andHandleSockets socketsToo: Bool) {
        library.poll(
            slirp, socketsToo ? 0 : 1,
            { descriptor, opaque in Context.fromOpaquePointer(opaque).poll.readyEvents(of: descriptor) },
            context.toOpaque())
        poll.clearReadyEvents()
    }

    /// The maximum receive unit (MRU), which determines the TCP segment size. libslirp's window holds four segments. All four
    /// together must fit in one kernel frame of about 65,200 bytes.
    private static let receiveUnit = UserSpaceStackNetwork.transmissionUnit - 44

    private static let startedAt = MonotonicTime.current()

    private static func makeCallbackTable() -> SlirpCb {
        var table = SlirpCb()
        table.send_packet = { bytes, count, opaque in
            Context.fromOpaquePointer(opaque).delegate.slirpDidEmitFrame(
                UnsafeRawBufferPointer(start: bytes, count: count))
            return count
        }
        table.guest_error = { message, opaque in
            Context.fromOpaquePointer(opaque).delegate.slirpDidReportError(
                message.map { String(cString: $0) } ?? "")
        }
        table.clock_get_ns = { _ in
            Int64(SlirpClock.slirpNanoseconds(afterElapsed: MonotonicTime.current() - SlirpStack.startedAt))
        }
        // The timer callbacks are no-ops, because they are used only for IPv6 router advertisements, which are disabled.
        table.timer_new = { _, _, _ in nil }
        table.timer_free = { _, _ in }
        table.timer_mod = { _, _, _ in }
        table.register_poll_fd = { descriptor, opaque in
            guard descriptor >= 0 else { return }
            SlirpStack.enlargeSocketSendBuffer(descriptor)
            SlirpStack.enableKeepalive(descriptor)
            Context.fromOpaquePointer(opaque).delegate.slirpDidOpenSocket(descriptor)
        }
        table.unregister_poll_fd = { descriptor, opaque in
            guard descriptor >= 0 else { return }
            Context.fromOpaquePointer(opaque).poll.resetStateBeforeClosing(descriptor)
            Context.fromOpaquePointer(opaque).delegate.slirpWillCloseSocket(descriptor)
        }
        table.notify = { _ in }
        return table
    }

    /// Enlarges a socket's send buffer. With a small one, a slow reader shrinks libslirp's 64 KiB window below one segment, and
    /// the workload's kernel stalls until its persist timer fires.
    private static func enlargeSocketSendBuffer(_ descriptor: Int32) {
        Socket.set(.sendBuffer, to: 1 << 20, on: descriptor)
    }

    /// Enables TCP keepalive on a socket that leads outside the mesh. libslirp itself answers the workload's keepalive probes, so
    /// a program would otherwise never learn that the remote host is down. A non-TCP socket rejects `TCP_KEEPIDLE`, and is left
    /// unchanged.
    private static func enableKeepalive(_ descriptor: Int32) {
        for (option, limit) in [
            (TCP_KEEPIDLE, Limits.keepaliveIdleSeconds), (TCP_KEEPINTVL, Limits.keepaliveIntervalSeconds),
            (TCP_KEEPCNT, Limits.keepaliveProbesMaximum),
        ] {
            guard Socket.set(.tcp(option), to: limit, on: descriptor) else { return }
        }
        Socket.set(.socketLevel(SO_KEEPALIVE), on: descriptor)
    }
}

extension Limits {
    /// The TCP keepalive idle time, interval and probe count. An unresponsive outside host is considered down after 30 s.
    static let keepaliveIdleSeconds: Int32 = 15
    static let keepaliveIntervalSeconds: Int32 = 5
    static let keepaliveProbesMaximum: Int32 = 3
}

extension SlirpStack.Context {
    static func fromOpaquePointer(_ opaque: UnsafeMutableRawPointer?) -> SlirpStack.Context {
        // libslirp passes back the opaque pointer that was given to `slirp_new`.
        Unmanaged.fromOpaque(opaque.unsafelyUnwrapped).takeUnretainedValue()
    }
}

/// Returns `address` as an `in_addr`. Uses a bit cast, because the module that declares the struct's field depends on the import order.
private func networkOrder(_ address: IPv4Address) -> in_addr {
    unsafeBitCast(address.number.bigEndian, to: in_addr.self)
}
