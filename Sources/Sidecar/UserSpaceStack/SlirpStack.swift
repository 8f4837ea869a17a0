import CSlirp
import Glibc
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

/// The receiver of libslirp's callbacks. Every call comes from within one of `SlirpStack`'s own.
protocol SlirpDelegate: AnyObject {
    /// A frame for the workload.
    func slirpWrote(_ frame: UnsafeRawBufferPointer)
    func slirpOpened(_ descriptor: Int32)
    func slirpWillClose(_ descriptor: Int32)
    func slirpComplained(_ message: String)
}

/// libslirp 4.7 with the settings that this network needs. It isn't thread-safe, and neither is this.
final class SlirpStack {
    private let library: SlirpLibrary
    private let slirp: OpaquePointer
    let poll: PollMirror
    private let context: Unmanaged<Context>

    /// The context of the C callbacks. libslirp keeps pointers to it and to the table of callbacks.
    fileprivate final class Context {
        let poll: PollMirror
        unowned let delegate: any SlirpDelegate
        let callbacks: UnsafeMutablePointer<SlirpCb>

        init(poll: PollMirror, delegate: any SlirpDelegate) {
            self.poll = poll
            self.delegate = delegate
            callbacks = .allocate(capacity: 1)
            callbacks.initialize(to: SlirpStack.callbacks())
        }
    }

    /// Nil where libslirp refuses its settings, which would be a programmer's error.
    init?(_ library: SlirpLibrary, range: MeshRange, poll: PollMirror, delegate: any SlirpDelegate) {
        let context = Unmanaged.passRetained(Context(poll: poll, delegate: delegate))
        var config = SlirpConfig()
        config.version = 4
        config.in_enabled = true
        config.in6_enabled = false
        config.vnetwork = networkOrder(IPv4Address(number: range.first))
        config.vnetmask = networkOrder(IPv4Address(number: MeshRange.mask))
        config.vhost = networkOrder(range.gateway)
        config.vnameserver = networkOrder(range.unusedNameServer)
        config.if_mtu = StackNetwork.transmissionUnit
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

    func input(_ frame: UnsafeRawBufferPointer) {
        library.input(slirp, frame.baseAddress, Int32(frame.count))
    }

    /// Connections to `endpoint` are made to the unix socket at `path` from now on.
    func forward(_ endpoint: IPv4Endpoint, to path: String) {
        var address = networkOrder(endpoint.address)
        _ = library.addUnix(slirp, path, &address, Int32(endpoint.port))
    }

    /// Tells the mirror what to wait for. Returns how long at most, in milliseconds.
    ///
    /// - Parameter change: what may be done while the mirror knows again what each socket waits for, and the
    ///   kernel hasn't been told yet of those that wait for nothing.
    func prepareToWait(_ change: () -> Void) -> UInt32 {
        poll.beginRound()
        var timeout = UInt32.max
        library.fillPolls(
            slirp, &timeout,
            { descriptor, events, opaque in Context.of(opaque).poll.want(descriptor, events) },
            context.toOpaque())
        change()
        poll.endRound()
        return SlirpClock.wait(timeout)
    }

    /// Serves the timers, and the sockets that the mirror holds as ready. While the workload's TAP takes
    /// nothing more, only the timers.
    func serve(socketsToo: Bool) {
        library.poll(
            slirp, socketsToo ? 0 : 1,
            { descriptor, opaque in Context.of(opaque).poll.events(of: descriptor) }, context.toOpaque())
        poll.clearReady()
    }

    /// Decides the size of TCP segments. Four of them fill libslirp's window, and must fit into one frame of the kernel's, which
    /// holds some 65,200 bytes.
    private static let receiveUnit = StackNetwork.transmissionUnit - 44

    private static let startedAt = MonotonicTime.current()

    private static func callbacks() -> SlirpCb {
        var table = SlirpCb()
        table.send_packet = { bytes, count, opaque in
            Context.of(opaque).delegate.slirpWrote(UnsafeRawBufferPointer(start: bytes, count: count))
            return count
        }
        table.guest_error = { message, opaque in
            Context.of(opaque).delegate.slirpComplained(message.map { String(cString: $0) } ?? "")
        }
        table.clock_get_ns = { _ in
            Int64(SlirpClock.reading(after: MonotonicTime.current() - SlirpStack.startedAt))
        }
        // Timers are for IPv6's router advertisements, which are off.
        table.timer_new = { _, _, _ in nil }
        table.timer_free = { _, _ in }
        table.timer_mod = { _, _, _ in }
        table.register_poll_fd = { descriptor, opaque in
            guard descriptor >= 0 else { return }
            SlirpStack.raiseSendBuffer(descriptor)
            SlirpStack.watchOtherEnd(descriptor)
            Context.of(opaque).delegate.slirpOpened(descriptor)
        }
        table.unregister_poll_fd = { descriptor, opaque in
            guard descriptor >= 0 else { return }
            Context.of(opaque).poll.willClose(descriptor)
            Context.of(opaque).delegate.slirpWillClose(descriptor)
        }
        table.notify = { _ in }
        return table
    }

    /// libslirp's window is 64 KiB: with a small buffer behind it, a slow reader closes it below one
    /// segment, and the workload's kernel waits for its persist timer.
    private static func raiseSendBuffer(_ descriptor: Int32) {
        Socket.set(.sendBuffer, to: 1 << 20, on: descriptor)
    }

    /// libslirp answers the workload's keepalive probes itself, so that a program which relies on them would
    /// never hear that a host outside is gone. The socket probes in its place. Other sockets refuse the first option.
    private static func watchOtherEnd(_ descriptor: Int32) {
        for (option, limit) in [
            (TCP_KEEPIDLE, Limits.keepaliveIdleSeconds), (TCP_KEEPINTVL, Limits.keepaliveIntervalSeconds),
            (TCP_KEEPCNT, Limits.keepaliveProbesMaximum),
        ] {
            guard Socket.set(.tcp(option), to: limit, on: descriptor) else { return }
        }
        Socket.set(.general(SO_KEEPALIVE), on: descriptor)
    }
}

extension Limits {
    /// TCP keepalive's idle time, interval and count: a silent outside host counts as gone after 30 s.
    static let keepaliveIdleSeconds: Int32 = 15
    static let keepaliveIntervalSeconds: Int32 = 5
    static let keepaliveProbesMaximum: Int32 = 3
}

extension SlirpStack.Context {
    static func of(_ opaque: UnsafeMutableRawPointer?) -> SlirpStack.Context {
        // libslirp hands back what `slirp_new` was given.
        Unmanaged.fromOpaque(opaque.unsafelyUnwrapped).takeUnretainedValue()
    }
}

/// Which module `in_addr`'s field belongs to depends on what else was imported first; its layout doesn't.
private func networkOrder(_ address: IPv4Address) -> in_addr {
    unsafeBitCast(address.number.bigEndian, to: in_addr.self)
}
