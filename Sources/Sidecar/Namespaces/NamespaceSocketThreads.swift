// The helper threads that create sockets inside the workload's network namespaces. The first thread also reads the launcher's
// socket and the kernel's connection refusals, and detects jumps of the wall clock.
//
// Theory of operation
//
//   A socket permanently belongs to the network namespace of the thread that created it; bind, connect and listen work from any
//   thread. The event loop must stay in the host's namespace to reach peers, and a non-root user can't re-enter that namespace
//   after leaving it. So helper threads enter the other namespaces. If both exist, the first thread enters the mesh-side
//   namespace (M), and a second thread enters the workload's namespace (W). Each thread stays in its namespace, and so can drop
//   the capability to switch namespaces.
//
//   The threads maintain a pool of unbound sockets, which the event loop takes without blocking. The event loop waits only if the
//   pool is empty, and then for one socket(2) call.
//
//          launcher's socket ──┐
//       requests to refill ────┼── poll ── messages and clock steps go to the event loop
//            clock timer ──────┘          sockets go into the pool
//
//   All shared state is in the socket pool `stock`, and is protected by the pool's lock.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Transport
import Workloads

/// The type of an unbound socket, and the network namespace in which it is created.
struct SocketKind: Hashable, Sendable {
    enum TargetNamespace: Hashable, Sendable { case mesh, workload }
    /// The purpose of a socket: TCP (`streams`), UDP (`datagrams`), raw ICMP (`errors`), sock_diag (`diagnosis`), TCP that the
    /// workload's firewall rules can distinguish from the program's (`marked`), or a packet socket (`packets`).
    enum SocketPurpose: Hashable, Sendable { case streams, datagrams, errors, diagnosis, marked, packets }
    var location: TargetNamespace
    var use: SocketPurpose
    var isIPv6 = false

    static let meshTCP = SocketKind(location: .mesh, use: .streams)
    static let meshUDP = SocketKind(location: .mesh, use: .datagrams)
    static let diagnosis = SocketKind(location: .workload, use: .diagnosis)
    static let workloadTCP = SocketKind(location: .workload, use: .streams)
}

/// An event that the namespace thread reports to the event loop.
enum NamespaceThreadEvent: Sendable {
    /// A message from the launcher. `tap` is the descriptor that came with the message: the TAP device, a published port's
    /// socket, or a retained socket. Once the `network` message has arrived, sockets can be obtained in the workload's network
    /// namespaces.
    case message(LauncherMessage, tap: Int32?)
    /// The launcher has exited.
    case launcherEnded
    case clockStepped
    /// From now on, a `dialsRefused` event is sent when the kernel refuses a connection attempt of the workload.
    case seesRefusedDials
    case dialsRefused([RefusedConnection])
    /// Connection attempts and datagrams that the workload sent to a port without a listener. The kernel holds each packet until
    /// the sidecar releases the packet by sending `SidecarMessage.goOn` to the launcher.
    case dialsHeld([QueuedPacket])
    /// Packets that the kernel is holding in the workload's network namespace. The sidecar passes or drops each packet by sending
    /// `SidecarMessage.verdict` to the launcher.
    case packetsHeld([QueuedPacket])
    case failed(String)
}

final class NamespaceSocketThreads: Sendable {
    private let launcher: Int32
    private let range: VirtualAddressRange
    private let stock = SocketPool()
    private let report: @Sendable (NamespaceThreadEvent) -> Void

    /// Creates the object without starting any thread.
    ///
    /// - Parameters:
    ///   - launcher: the SEQPACKET socket to the launcher.
    ///   - report: called with each event, on one of the helper threads.
    init(
        launcher: Int32, range: VirtualAddressRange = .original,
        report: @escaping @Sendable (NamespaceThreadEvent) -> Void
    ) {
        self.launcher = launcher
        self.range = range
        self.report = report
    }

    /// Starts the first thread.
    ///
    /// - Parameter hasNetwork: false if there are no namespaces to enter.
    /// - Parameter sharesNetwork: whether the program is in this process's own network namespace.
    func start(hasNetwork: Bool = true, sharesNetwork: Bool = false) throws(SystemError) {
        if sharesNetwork { stock.enable(prefillsTCPSockets: false) }
        try startThread(named: "mesh-namespaces") {
            if !hasNetwork { Confinement.restrictEventLoopThread() }
            self.runLauncherAndRefillLoop(in: sharesNetwork ? .workload : nil)
        }
    }

    /// Returns an unbound, non-blocking socket from the pool, and transfers ownership of it.
    func takePooledSocket(_ kind: SocketKind) throws(SystemError) -> Int32 { try stock.take(kind) }

    // MARK: Running on the namespace threads

    private func runLauncherAndRefillLoop(in first: SocketKind.TargetNamespace?) {
        let clock = mesh_clock_step_descriptor()
        var sources = [launcher, first.map(stock.refillWakeupDescriptor) ?? -1, clock, -1, -1, -1].map(
            Poll.Source.input)
        var location: SocketKind.TargetNamespace? = first
        while true {
            guard Poll.wait(for: &sources) != .failed else {
                return report(.failed("\(SystemError("poll"))"))
            }
            if sources[2].isReady, hasWallClockJumped(timer: clock) { report(.clockStepped) }
            // Report refused connections first, because the launcher's next message may stop the sidecar. That happens if the
            // program exited after its connection was refused.
            if sources[5].isReady, sources[5].descriptor >= 0 {
                report(.dialsRefused(RefusedConnectionReader.readRefusals(sources[5].descriptor)))
            }
            if sources[0].isReady, !receiveLauncherMessage(&location, &sources) { sources[0] = .input(-1) }
            if sources[3].isReady, sources[3].descriptor >= 0 {
                report(.dialsHeld(QueuedPacketReader.readPackets(sources[3].descriptor)))
            }
            if sources[4].isReady, sources[4].descriptor >= 0 {
                report(.packetsHeld(QueuedPacketReader.readPackets(sources[4].descriptor)))
            }
            guard let location else { continue }
            sources[1].descriptor = stock.refillWakeupDescriptor(for: location)
            if sources[1].isReady { stock.drainWakeupPipe(location) }
            stock.refill(location)
        }
    }

    /// The main loop of the second thread, which enters `namespace` and keeps its socket pool filled.
    private func runSocketRefillLoop(_ location: SocketKind.TargetNamespace, in namespace: Int32) {
        guard enterNamespace(location, namespace) else { return }
        var sources = [Poll.Source.input(stock.refillWakeupDescriptor(for: location))]
        while true {
            stock.refill(location)
            guard Poll.wait(for: &sources) != .failed else {
                return report(.failed("\(SystemError("poll"))"))
            }
            if sources[0].isReady { stock.drainWakeupPipe(location) }
        }
    }

    /// Moves the calling thread into the namespace permanently.
    private func enterNamespace(_ location: SocketKind.TargetNamespace, _ namespace: Int32) -> Bool {
        let result = mesh_enter_namespace(namespace, Int32(MESH_NEW_NETWORK))
        // Build the error only on failure, because doing so would add a millisecond to every launch.
        let failure = result == 0 ? nil : SystemError("setns(\(location))")
        close(namespace)
        Confinement.restrictNamespaceThread()
        if let failure { report(.failed("\(failure)")) }
        return failure == nil
    }

    /// Receives and reports one message from the launcher. Returns false once the launcher's socket has closed.
    private func receiveLauncherMessage(
        _ location: inout SocketKind.TargetNamespace?, _ sources: inout [Poll.Source]
    ) -> Bool {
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
                location = try enterNamespaces(
                    Array(descriptors.prefix(count)), network, &sources[5].descriptor)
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

    /// Enters the network namespaces. `descriptors` holds the workload's namespace, then the namespace at the other end of the
    /// veth pair (if there is a pair), then the TAP device (if any).
    ///
    /// - Parameter refusals: set to the socket that detects refused connections, which must exist before the program starts.
    /// - Returns: the namespace that this thread is now in.
    private func enterNamespaces(
        _ descriptors: [Int32], _ network: SidecarNetworkSetup, _ refusals: inout Int32
    ) throws(SystemError) -> SocketKind.TargetNamespace {
        let hasMesh = network.datapath == .veth
        guard descriptors.count == 1 + (hasMesh ? 1 : 0) + (network.hasTAP ? 1 : 0) else {
            throw SystemError(
                "mesh-launch sent the wrong number of network descriptors (\(descriptors.count))",
                code: EINVAL)
        }
        let workload = descriptors[0]
        if hasMesh, mesh_enter_namespace(workload, Int32(MESH_NEW_NETWORK)) == 0 {
            refusals = RefusedConnectionReader.openPacketSocket(range)
            if refusals >= 0 { report(.seesRefusedDials) }
        }
        // Start the thread for the workload's namespace now. That thread must inherit the capability to enter namespaces, which
        // the current thread is about to drop.
        if hasMesh {
            try startThread(named: "mesh-workload") { self.runSocketRefillLoop(.workload, in: workload) }
        }
        let location = hasMesh ? SocketKind.TargetNamespace.mesh : .workload
        guard enterNamespace(location, hasMesh ? descriptors[1] : workload) else {
            throw SystemError("network namespace \(location)", code: EPERM)
        }
        stock.enable(prefillsTCPSockets: hasMesh)
        return location
    }

    private func hasWallClockJumped(timer clock: Int32) -> Bool {
        var expirations: UInt64 = 0
        return read(clock, &expirations, 8) < 0 && errno == ECANCELED
    }
}
