import CLinuxShims
import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Handles the traffic on the workload's TAP device. With the `veth` datapath, that is traffic to destinations outside the mesh
/// (egress). With the `slirp` datapath, it also includes traffic to other workloads.
final class TAPNetwork: StackClientDelegate {
    /// How long a replacement sidecar retries the workload's connection attempts. It usually reconnects to its callees within a
    /// tenth of this time.
    private static let reconnectionTimeout = MonotonicTime.Duration.seconds(2)

    private let driver: SidecarDriver
    private var hostNameServersReadAt = MonotonicTime(nanoseconds: 0)
    private var tapDevice: Int32?
    private(set) var stack: UserSpaceStackClient?
    private var stackCounters = UserSpaceStackFrameCounters()
    /// Whether a process of the user-space stack has exited, which orphans the connections that the process carried.
    private var hasLostStack = false
    /// The egress destinations that were allowed before the user-space network stack was set up, each with its expiry, if any.
    private var pendingEndpoints: [(Endpoint, MonotonicTime?)] = []
    private var pendingRanges: [(EgressRange, MonotonicTime?)] = []
    /// The virtual addresses and ports at which this workload may connect to other workloads. Used with the `slirp` datapath,
    /// where these connections go through the user-space network stack.
    private var listeners: Set<ListeningEndpoint> = []

    init(_ driver: SidecarDriver) { self.driver = driver }

    private var isSlirp: Bool { driver.network?.datapath == .slirp }

    /// Prepares the user-space network stack. The stack's process normally starts when the workload sends its first Ethernet
    /// frame. Does nothing without a TAP device.
    func setUpUserSpaceStack() {
        guard let tap = tapDevice, stack == nil, let own = driver.core.ownAddress?.v4 else { return }
        let path = driver.instanceDirectory + "/" + MeshPaths.stackLogName
        let log =
            driver.launch.logsToStandardError
            ? dup(STDERR_FILENO) : Glibc.open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        let starter = LauncherBackedStackStarter(launcher: Sidecar.launcherSocket, log: log)
        let stack = UserSpaceStackClient(
            UserSpaceStackClient.Settings(
                tap: tap, own: IPv4Address(number: own), datapath: driver.network?.datapath ?? .veth,
                starter: starter),
            events: driver.socketEvents, delegate: self)
        stack.start()
        self.stack = stack
        refreshHostNameServers()
        if isSlirp {
            stack.preauthorizeConnections(to: driver.range.nameService)
            driver.submitToCore(.seesRefusedDials)
        }
        for listener in listeners where listener.flowProtocol == .tcp {
            stack.preauthorizeConnections(to: listener.endpoint)
        }
        for (endpoint, until) in pendingEndpoints { allowEgress(endpoint, until) }
        for (range, until) in pendingRanges { allowEgress(range, until: until) }
        pendingEndpoints = []
        pendingRanges = []
    }

    func allowEgress(_ endpoint: Endpoint, _ until: MonotonicTime?) {
        guard let stack else { return pendingEndpoints.append((endpoint, until)) }
        if !stack.allowEgress(endpoint, until: until) {
            driver.logger.warning("cannot allow egress to \(endpoint)")
        }
    }

    /// Warns if a reload added an egress rule that overlaps the workload's virtual IP range. The range can change only on a restart.
    func warnIfEgressOverlapsMesh() {
        var choice = AddressRangeSelector(driver.core.configuration)
        choice.kept = driver.range
        guard choice.ranges.own != driver.range else { return }
        driver.logger.warning(
            """
            an egress rule overlaps this workload's virtual IP range \(driver.range); \
            restart the workload to get another range
            """)
    }

    func revokeEgress(_ endpoint: Endpoint) {
        pendingEndpoints.removeAll { $0.0 == endpoint }
        stack?.revokeEgress(endpoint)
    }

    func allowEgress(_ range: EgressRange, until: MonotonicTime?) {
        guard let stack else { return pendingRanges.append((range, until)) }
        if !stack.allowEgress(range, until: until) {
            driver.logger.warning("cannot allow egress to \(range)")
        }
    }

    func revokeEgress(to range: EgressRange) {
        pendingRanges.removeAll { $0.0 == range }
        stack?.revokeEgress(range)
    }

    func attachTAPDevice(_ device: Int32?) { tapDevice = device }

    // MARK: TCP to virtual addresses

    func stack(
        _ stack: UserSpaceStackClient, asks id: UserSpaceStackConnectionID, from source: Endpoint,
        to destination: Endpoint
    ) {
        let listener = ListeningEndpoint(destination, .tcp)
        if destination == driver.range.nameService || listeners.contains(listener) {
            return stack.answerConnectionQuery(id, .open)
        }
        stack.answerConnectionQuery(id, .wait)
        answerConnectionAfterCalleeLookup(
            id, stack: stack, attempt: RefusedConnection(source: source, destination: destination, .tcp))
    }

    /// Asks the destination workload whether it serves the port, and then approves or refuses the connection.
    private func answerConnectionAfterCalleeLookup(
        _ id: UserSpaceStackConnectionID, stack: UserSpaceStackClient, attempt dial: RefusedConnection
    ) {
        driver.dials.delayConnectWhileQueryingCallee(dial) { [unowned self, weak stack] in
            guard let stack else { return }
            if listeners.contains(ListeningEndpoint(dial.destination, .tcp)) {
                return stack.answerConnectionQuery(id, .open)
            }
            // If this sidecar has just replaced an earlier one, it may not have reconnected to the destination workload yet. So
            // retry for a short time.
            if driver.launch.incarnation > 1,
                MonotonicTime.current() - driver.startedAt.monotonic < Self.reconnectionTimeout
            {
                return driver.socketEvents.schedule(.milliseconds(20)) { [self] in
                    answerConnectionAfterCalleeLookup(id, stack: stack, attempt: dial)
                }
            }
            driver.submitToCore(.dialRefused(dial))
            stack.answerConnectionQuery(id, .refuse)
        }
    }

    func stack(
        _ stack: UserSpaceStackClient, opened flow: CInt, for id: UserSpaceStackConnectionID,
        from source: Endpoint,
        to destination: Endpoint
    ) {
        if destination == driver.range.nameService { return driver.dns.server.serveTCPConnection(flow) }
        if destination == driver.range.stateEndpoint {
            if let state = driver.replica.state {
                state.passConnection(flow, from: source.description)
            } else {
                close(flow)
            }
            return
        }
        let connection = UserSpaceStackConnection(id, from: source, to: destination, in: stack)
        driver.router.acceptOutboundConnection(flow, local: destination, remote: source, stack: connection)
    }

    func stack(_ stack: UserSpaceStackClient, ended id: UserSpaceStackConnectionID, isClean: Bool) {
        driver.router.handleUserSpaceConnectionClose(id, isClean: isClean)
    }

    // MARK: UDP to virtual addresses

    func stack(
        _ stack: UserSpaceStackClient, received datagram: [UInt8], from source: Endpoint,
        to destination: Endpoint
    ) {
        if destination == driver.range.nameService || stack.interceptsDNS(at: destination) {
            return driver.dns.server.handleQuery(
                datagram, .frames(source) { [weak stack] in stack?.send($0, from: destination, to: source) })
        }
        driver.datagrams.receive(datagram, from: source, to: destination)
    }

    // MARK: Listeners

    /// Registers a listener on the `slirp` datapath, where it is just an entry in the stack. For other endpoints, the stack
    /// queries the sidecar before completing a connection.
    func addListener(_ address: IPAddress, _ port: ServicePort) {
        let endpoint = Endpoint(address, port.port)
        listeners.insert(ListeningEndpoint(endpoint, port.protocol))
        if port.protocol == .tcp { stack?.preauthorizeConnections(to: endpoint) }
        guard port.protocol == .udp else { return }
        driver.datagrams.openUserSpaceListener(at: endpoint)
    }

    func removeListener(_ address: IPAddress, _ port: ServicePort) {
        let endpoint = Endpoint(address, port.port)
        listeners.remove(ListeningEndpoint(endpoint, port.protocol))
        if port.protocol == .tcp { stack?.removePreauthorization(for: endpoint) }
        if port.protocol == .udp { driver.datagrams.closeUserSpaceListener(at: endpoint) }
    }

    // MARK: Egress

    func stack(_ stack: UserSpaceStackClient, reports egress: EgressFlowReport) {
        if case .refused(_, let attempts) = egress.event {
            driver.counters.egressRefusals += UInt64(attempts)
        }
        if egress.tuple.destination.port == WorkloadResolvConf.port { refreshHostNameServers() }
        driver.submitToCore(egress.input)
    }

    func stack(_ stack: UserSpaceStackClient, counts counters: UserSpaceStackFrameCounters) {
        stackCounters = counters
    }

    func connectionsOfPreviousProcess(of stack: UserSpaceStackClient) -> [FourTuple] {
        guard driver.launch.incarnation > 1 || hasLostStack else { return [] }
        return driver.program.tcpConnections().compactMap { connection in
            let destination = IPv4Address(number: connection.destination)
            // With the `veth` datapath, connections to other workloads don't go through the user-space stack.
            let isCarried =
                driver.range.contains(destination)
                ? isSlirp && driver.range.isDialableAddress(destination)
                : driver.core.ranges.alias?.contains(destination) != true
            guard isCarried, connection.source == driver.core.ownAddress?.v4,
                connection.source != connection.destination
            else { return nil }
            return FourTuple(
                source: IPv4Endpoint(IPv4Address(number: connection.source), connection.source_port),
                destination: IPv4Endpoint(destination, connection.destination_port))
        }
    }

    func stack(_ stack: UserSpaceStackClient, ended reason: String) {
        hasLostStack = true
        driver.router.handleUserSpaceStackExit()
        driver.logger.error("the user-space stack exited and will restart on the next packet: \(reason)")
    }

    /// Makes the sidecar answer DNS queries sent to the host's current name servers, unless `egress` allows the server and the
    /// name doesn't end in `.mesh`. Rereads the list of servers at most every 20 ms.
    ///
    /// A program without an image can learn these servers when the host replaces /etc/resolv.conf. The program sees the host's
    /// file until init remounts the workload's own, and some resolvers then cache the host's servers for seconds.
    private func refreshHostNameServers() {
        let now = MonotonicTime.current()
        guard driver.core.configuration.image.name.isEmpty, now >= hostNameServersReadAt + .milliseconds(20)
        else {
            return
        }
        hostNameServersReadAt = now
        let file: [UInt8] = FileBytes.read("/etc/resolv.conf", limit: Limits.smallFileBytesMaximum) ?? []
        // The C library uses the first three servers.
        let servers: [IPAddress] = WorkloadResolvConf.nameServers(in: file).prefix(3).filter {
            !$0.isLoopback
        }
        stack?.interceptDNS(at: servers.map { Endpoint($0, WorkloadResolvConf.port) })
    }
}

/// Starts the stack through the launcher, because the sidecar's seccomp filter forbids exec.
private final class LauncherBackedStackStarter: UserSpaceStackProcessControl {
    private let launcher: Int32
    /// The descriptor for the process's log.
    private let log: Int32

    init(launcher: Int32, log: Int32) {
        self.launcher = launcher
        self.log = log
    }

    func startStackProcess(channel: CInt) throws(SystemError) {
        let message = SidecarMessage.startStack.encoded()
        guard mesh_send(launcher, message, message.count, [channel, log], 2) == message.count else {
            throw SystemError("message to mesh-launch")
        }
    }

    func killStackProcess() {
        let message = SidecarMessage.endStack.encoded()
        _ = mesh_send(launcher, message, message.count, nil, 0)
    }
}

private struct ListeningEndpoint: Hashable {
    var endpoint: Endpoint
    var flowProtocol: FlowProtocol
    init(_ endpoint: Endpoint, _ flowProtocol: FlowProtocol) {
        self.endpoint = endpoint
        self.flowProtocol = flowProtocol
    }
}
