// The threads beside the event loop that make sockets inside the workload's network namespaces. The first
// one also reads the launcher's socket and the kernel's refusals, and learns of steps of the wall clock.
//
// Theory of operation
//
//   A socket belongs to the network namespace that its maker's thread is in, permanently; bind, connect and
//   listen don't look at the thread any more. The event loop must stay in the host's namespace, where
//   peers are, and an ordinary user can't enter that one again after leaving it. So the first thread enters
//   M (the mesh side), and a second one W (the workload's), where there are both; each of them stays there,
//   and so can give up the right to enter namespaces. They keep a stock of blank sockets, which the event
//   loop takes without waiting; it waits only when the stock is empty, for one socket(2).
//
//          launcher's socket ──┐
//       requests to refill ────┼── poll ── messages and clock steps go to the event loop
//            clock timer ──────┘          sockets go into the stock
//
//   Everything shared is in `stock`, under its lock.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Transport
import Workloads

/// A kind of blank socket, and where it lives.
struct SocketKind: Hashable, Sendable {
    enum Location: Hashable, Sendable { case mesh, workload }
    /// TCP, UDP, or raw ICMP, of either family; or questions to the kernel about others' sockets. `marked` is TCP that the
    /// rules of W tell from the program's, and `packets` a packet socket.
    enum Use: Hashable, Sendable { case streams, datagrams, errors, diagnosis, marked, packets }
    var location: Location
    var use: Use
    var isIPv6 = false

    static let meshTCP = SocketKind(location: .mesh, use: .streams)
    static let meshUDP = SocketKind(location: .mesh, use: .datagrams)
    static let diagnosis = SocketKind(location: .workload, use: .diagnosis)
    static let workloadTCP = SocketKind(location: .workload, use: .streams)
}

/// Events that the thread reports to the event loop.
enum NamespaceEvent: Sendable {
    /// The namespaces' sockets can be had once `network` has come. Its descriptors belong to the thread,
    /// but for the TAP's, which is given here, as a published socket is, and a kept one.
    case message(LauncherMessage, tap: Int32?)
    /// The launcher is gone.
    case launcherEnded
    case clockStepped
    /// Refusals of the workload's connections are told from now on, by `dialsRefused`.
    case seesRefusedDials
    case dialsRefused([RefusedDial])
    /// Connections and datagrams of the workload that found no listener, and wait for `SidecarMessage.goOn`.
    case dialsHeld([HeldPacket])
    /// Packets in W, which wait for `SidecarMessage.verdict`.
    case packetsHeld([HeldPacket])
    case failed(String)
}

final class NamespaceThread: Sendable {
    private let launcher: Int32
    private let range: MeshRange
    private let stock = SocketPool()
    private let report: @Sendable (NamespaceEvent) -> Void

    /// - Parameters:
    ///   - launcher: the SEQPACKET socket.
    ///   - report: called on the new thread.
    init(launcher: Int32, range: MeshRange = .original, report: @escaping @Sendable (NamespaceEvent) -> Void)
    {
        self.launcher = launcher
        self.range = range
        self.report = report
    }

    /// - Parameter hasNetwork: false where there are no namespaces to enter.
    /// - Parameter sharesNetwork: whether the program is in this process's own network namespace.
    func start(hasNetwork: Bool = true, sharesNetwork: Bool = false) throws(SystemError) {
        if sharesNetwork { stock.open(keepingReady: false) }
        try startThread(named: "mesh-namespaces") {
            if !hasNetwork { Confinement.stayOnHost() }
            self.run(in: sharesNetwork ? .workload : nil)
        }
    }

    /// A blank, non-blocking socket, which the caller owns.
    func take(_ kind: SocketKind) throws(SystemError) -> Int32 { try stock.take(kind) }

    // MARK: On the thread

    private func run(in first: SocketKind.Location?) {
        let clock = mesh_clock_step_descriptor()
        var sources = [launcher, first.map(stock.requests) ?? -1, clock, -1, -1, -1].map(Poll.Source.input)
        var location: SocketKind.Location? = first
        while true {
            guard Poll.wait(for: &sources) != .failed else {
                return report(.failed("\(SystemError("poll"))"))
            }
            if sources[2].isReady, stepped(clock) { report(.clockStepped) }
            // The refusals come first, because a refused program may have exited, and the launcher's message then ends the sidecar.
            if sources[5].isReady, sources[5].descriptor >= 0 {
                report(.dialsRefused(RefusalReader.next(sources[5].descriptor)))
            }
            if sources[0].isReady, !receive(&location, &sources) { sources[0] = .input(-1) }
            if sources[3].isReady, sources[3].descriptor >= 0 {
                report(.dialsHeld(HeldDialReader.next(sources[3].descriptor)))
            }
            if sources[4].isReady, sources[4].descriptor >= 0 {
                report(.packetsHeld(HeldDialReader.next(sources[4].descriptor)))
            }
            guard let location else { continue }
            sources[1].descriptor = stock.requests(location)
            if sources[1].isReady { stock.drainRequests(location) }
            stock.refill(location)
        }
    }

    /// The second thread.
    private func serve(_ location: SocketKind.Location, in namespace: Int32) {
        guard enter(location, namespace) else { return }
        var sources = [Poll.Source.input(stock.requests(location))]
        while true {
            stock.refill(location)
            guard Poll.wait(for: &sources) != .failed else {
                return report(.failed("\(SystemError("poll"))"))
            }
            if sources[0].isReady { stock.drainRequests(location) }
        }
    }

    /// Moves the calling thread into the namespace permanently.
    private func enter(_ location: SocketKind.Location, _ namespace: Int32) -> Bool {
        let result = mesh_enter_namespace(namespace, Int32(MESH_NEW_NETWORK))
        // The error's text is made only on failure, since it would cost each launch a millisecond.
        let failure = result == 0 ? nil : SystemError("setns(\(location))")
        close(namespace)
        Confinement.stayInNamespace()
        if let failure { report(.failed("\(failure)")) }
        return failure == nil
    }

    /// False when nothing more will come.
    private func receive(_ location: inout SocketKind.Location?, _ sources: inout [Poll.Source]) -> Bool {
        var descriptors = [Int32](repeating: -1, count: 4)
        var count = 0
        var sender: pid_t = 0
        var received = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: Limits.launcherMessageBytesMaximum) {
            received = mesh_receive(
                launcher, $0.baseAddress, $0.count, &descriptors, descriptors.count, &count, &sender)
            $1 = max(received, 0)
        }
        guard received > 0 else {
            if received < 0 { report(.failed("\(SystemError("message from mesh-launch"))")) }
            report(.launcherEnded)
            return false
        }
        do {
            let message = try LauncherMessage(canonical: bytes)
            var tap: Int32?
            switch message {
            case .network(let network):
                location = try adopt(Array(descriptors.prefix(count)), network, &sources[5].descriptor)
                tap = network.hasTAP ? descriptors[count - 1] : nil
            case .published, .kept, .port: tap = count == 1 ? descriptors[0] : nil
            case .dials: sources[3].descriptor = count == 1 ? descriptors[0] : -1
            case .packets: sources[4].descriptor = count == 1 ? descriptors[0] : -1
            default: for descriptor in descriptors.prefix(count) { close(descriptor) }
            }
            report(.message(message, tap: tap))
        } catch {
            report(.failed("message from mesh-launch: \(error)"))
        }
        return true
    }

    /// Takes the namespaces' descriptors: W, M (veth only), and last the TAP, where there is one.
    ///
    /// - Parameter refusals: gets the socket of `RefusalReader`, which has to exist before the program starts.
    /// - Returns: where this thread is from now on.
    private func adopt(
        _ descriptors: [Int32], _ network: SidecarNetwork, _ refusals: inout Int32
    ) throws(SystemError) -> SocketKind.Location {
        let hasMesh = network.datapath == .veth
        guard descriptors.count == 1 + (hasMesh ? 1 : 0) + (network.hasTAP ? 1 : 0) else {
            throw SystemError(
                "mesh-launch sent the wrong number of network descriptors (\(descriptors.count))",
                code: EINVAL)
        }
        let workload = descriptors[0]
        if hasMesh, mesh_enter_namespace(workload, Int32(MESH_NEW_NETWORK)) == 0 {
            refusals = RefusalReader.open(range)
            if refusals >= 0 { report(.seesRefusedDials) }
        }
        // While this thread still has the right to enter, which the other one inherits.
        if hasMesh { try startThread(named: "mesh-workload") { self.serve(.workload, in: workload) } }
        let location = hasMesh ? SocketKind.Location.mesh : .workload
        guard enter(location, hasMesh ? descriptors[1] : workload) else {
            throw SystemError("network namespace \(location)", code: EPERM)
        }
        stock.open(keepingReady: hasMesh)
        return location
    }

    private func stepped(_ clock: Int32) -> Bool {
        var expirations: UInt64 = 0
        return read(clock, &expirations, 8) < 0 && errno == ECANCELED
    }
}

/// Makes sockets in the namespace that its caller's thread is in.
private enum SocketMaker {
    static func make(_ kind: SocketKind) throws(SystemError) -> Int32 {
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
        prepare(descriptor, kind)
        return descriptor
    }

    /// Options that every use of such a socket wants, set here and not in the path of a connection.
    /// Accepted sockets inherit them from their listener.
    private static func prepare(_ descriptor: Int32, _ kind: SocketKind) {
        switch kind.use {
        case .streams, .marked:
            if kind.use == .marked {
                Socket.set(.transparent, on: descriptor)
            }
            Socket.set(.noDelay, on: descriptor)
            // A delivery may come from a port whose last connection is in TIME_WAIT.
            Socket.set(.reuseAddress, on: descriptor)
            // Or from a port on which its caller listens, too, so that there is a listener for it here.
            if kind.use == .streams { Socket.set(.general(SO_REUSEPORT), on: descriptor) }
            Socket.set(.bindAddressNoPort, on: descriptor)
            Socket.set(.urgentInline, on: descriptor)
        case .datagrams, .errors, .diagnosis, .packets: break
        }
        // An address that a local route makes ours isn't one of a device, and couldn't be bound else.
        if kind.isIPv6 { Socket.set(.ipv6FreeBind, on: descriptor) }
    }
}

/// Constants of <linux/in.h> and <linux/in6.h> that glibc's module map leaves out.
extension Socket.Option {
    static var bindAddressNoPort: Self { .ip(24) }
    static var ipv6FreeBind: Self { .ipv6(78) }
    static var transparent: Self { .ip(19) }
}

/// The blank sockets, shared by the thread that makes them and the event loop that takes them.
///
/// `@unchecked Sendable`: every stored property but the bells is touched under `lock` only, and those are
/// never changed.
private final class SocketPool: @unchecked Sendable {
    private let mesh = WakeupPipe()
    private let workload = WakeupPipe()
    private let lock = ThreadLock()
    private var sockets: [SocketKind: [Int32]] = [:]
    /// How many of a kind to keep. A kind enters at its first use, and its level doubles each time half of it is taken.
    private var levels: [SocketKind: Int] = [:]
    private var failures: [SocketKind: SystemError] = [:]
    private var opened = false

    /// A pair of sockets: one end becomes readable when a byte is written to the other.
    private struct WakeupPipe {
        let hearing: Int32
        let ringing: Int32

        init() {
            (hearing, ringing) = Socket.pair(isBlocking: false) ?? (-1, -1)
        }
    }

    private func bell(_ location: SocketKind.Location) -> WakeupPipe { location == .mesh ? mesh : workload }

    /// Becomes readable when the thread of that namespace should look at the stock.
    func requests(_ location: SocketKind.Location) -> Int32 { bell(location).hearing }

    /// - Parameter keepingReady: sockets in M for TCP, before the first is asked for.
    func open(keepingReady: Bool) {
        lock.withLock {
            opened = true
            if keepingReady { levels[.meshTCP] = Limits.blankSocketsMinimum }
        }
    }

    func take(_ kind: SocketKind) throws(SystemError) -> Int32 {
        lock.lock()
        defer { lock.unlock() }
        failures[kind] = nil
        let isCommon = kind.use == .streams || kind.use == .datagrams
        if levels[kind] == nil { levels[kind] = isCommon ? Limits.blankSocketsMinimum : 1 }
        let deadline = MonotonicTime.Duration.seconds(2)
        var isWaiting = false
        while sockets[kind, default: []].isEmpty {
            if let failure = failures[kind] { throw failure }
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
        let socket = sockets[kind]!.removeLast()
        guard let level = levels[kind], !isWaiting, sockets[kind]!.count == level / 2 else { return socket }
        if isCommon { levels[kind] = min(2 * level, Limits.blankSocketsMaximum) }
        wake(kind.location)
        return socket
    }

    func drainRequests(_ location: SocketKind.Location) {
        var bytes = [UInt8](repeating: 0, count: 64)
        while read(requests(location), &bytes, bytes.count) > 0 {}
    }

    /// Makes what is missing, without the lock while it is in the kernel.
    func refill(_ location: SocketKind.Location) {
        while let kind = lock.withLock({ opened ? lowest(location) : nil }) {
            do {
                let socket = try SocketMaker.make(kind)
                lock.withLock {
                    sockets[kind, default: []].append(socket)
                    lock.notify()
                }
            } catch {
                lock.withLock {
                    failures[kind] = error
                    levels[kind] = nil
                    lock.notify()
                }
            }
        }
    }

    /// An empty kind before any other, since the event loop may be waiting for it.
    private func lowest(_ location: SocketKind.Location) -> SocketKind? {
        var best: (kind: SocketKind, count: Int)?
        for (kind, level) in levels where kind.location == location {
            let count = sockets[kind]?.count ?? 0
            if count < level, best == nil || count < best!.count { best = (kind, count) }
        }
        return best?.kind
    }

    private func wake(_ location: SocketKind.Location) {
        var byte: UInt8 = 0
        _ = write(bell(location).ringing, &byte, 1)
    }
}
