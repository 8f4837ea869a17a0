import CLinuxShims
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Workloads

/// Queries the kernel for the program's listeners and connections.
final class ProgramSocketInspector {
    private let driver: SidecarDriver
    private lazy var ownPorts = SelfConnectionRelay(sockets: driver.sockets, events: driver.socketEvents)
    /// The sock_diag socket, created on first use.
    private var cachedDiagSocket: Int32?
    private(set) var processID: Int32?
    /// The end of the program's startup time. Until then, an incoming connection is retried if its port has never been seen open.
    private(set) var startupDeadline = NIODeadline.distantFuture

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Reports the program's listening ports to `SidecarCore`, if the config enables port detection. Does nothing before the
    /// program has started or after it has exited.
    func reportListeningPorts() {
        guard processID != nil, !driver.drainer.isDraining, driver.core.configuration.servesDetectedPorts
        else {
            return
        }
        do throws(SystemError) {
            let own = driver.core.ownAddress
            let twin = driver.core.ownAddress.flatMap { driver.core.ipv6Equivalent(of: $0) }
            let found = try listeningSockets(includingUDP: driver.core.configuration.discoversUDPPorts)
                .compactMap {
                    (listener: mesh_listener) -> ProgramListeningSocket? in
                    let isLocal = listener.is_loopback != 0
                    // Skip UDP sockets that peers can't reach, such as the sockets with which this sidecar delivers datagrams.
                    guard let kind = FlowProtocol(rawValue: listener.protocol),
                        kind == .tcp || isLocal
                            || listener.listeningScope.isReachableFromMesh(
                                ipv4Address: own, ipv6Address: twin),
                        !isLocal || listener.is_connected == 0
                    else { return nil }
                    return ProgramListeningSocket(
                        ServicePort(listener.port, kind), isLocal: isLocal,
                        isConnected: listener.is_connected != 0)
                }
            driver.submitToCore(.listens(found))
        } catch {
            driver.logger.error("cannot detect the program's ports: \(error); list them in serves")
        }
    }

    /// Returns the program's listening sockets, using sock_diag. Reading /proc/net/tcp would scan all connections, which takes
    /// milliseconds on a large host.
    private func listeningSockets(includingUDP hasDatagrams: Bool) throws(SystemError) -> [mesh_listener] {
        let socket = try diagSocket()
        var found = [mesh_listener](repeating: mesh_listener(), count: Limits.listenersMaximum)
        let count = mesh_listeners(socket, hasDatagrams ? 1 : 0, &found, Int32(found.count))
        guard count >= 0 else { throw SystemError("sock_diag") }
        return found[..<Int(count)].filter {
            !driver.dns.server.loopbackEndpoints.contains($0.endpoint)
                && $0.endpoint != driver.http?.ports?.pairs?.endpoint
                && !($0.protocol == FlowProtocol.tcp.rawValue && ownPorts.listens(at: $0.endpoint))
        }
    }

    private func diagSocket() throws(SystemError) -> Int32 {
        if let cachedDiagSocket { return cachedDiagSocket }
        let socket = try driver.sockets.takePooledSocket(.diagnosis)
        cachedDiagSocket = socket
        return socket
    }

    /// Returns up to 4,096 of the workload's TCP connections, or none if the kernel can't be queried.
    func tcpConnections() -> [mesh_connection] {
        guard let socket = try? diagSocket() else { return [] }
        var found = [mesh_connection](repeating: mesh_connection(), count: 4_096)
        let count = Int(mesh_connections(socket, &found, Int32(found.count)))
        return Array(found.prefix(max(0, count)))
    }

    /// Tells `SidecarCore` whether the program listens on `port`; an unknown state counts as listening. Reads the kernel's socket
    /// table instead of connecting, because the program would take a test connection for a real one, and may accept only one.
    func reportWhetherPortIsOpen(_ port: ServicePort) {
        driver.submitToCore(.probed(port, isUp: port.protocol != .tcp || isListening(for: port) != false))
    }

    func reportWhetherServedPortsAreOpen() {
        for port in driver.core.configuration.listedServedPorts.sorted() where port.protocol == .tcp {
            reportWhetherPortIsOpen(port)
        }
    }

    /// Starts the startup timeout in `--beside` mode, in which mesh doesn't start the program. The program may already be
    /// running, or may start once the sidecar is ready.
    func startStartupTimeoutInBesideMode() {
        startupDeadline = .now() + .nanoseconds(Int64(Limits.startTimeout.nanoseconds))
        reportWhetherServedPortsAreOpen()
    }

    /// Returns the served ports on which the program listens at a non-loopback address, or nil if that is unknown. In `--beside`
    /// mode, other machines can reach these ports directly and bypass the sidecar.
    func portsReachableWithoutSidecar() -> [ServicePort]? {
        guard let listening = try? listeningSockets(includingUDP: true) else { return nil }
        let configuration: WorkloadConfiguration = driver.core.configuration
        return configuration.listedServedPorts.map(configuration.programListeningPort).filter { port in
            listening.contains {
                $0.port == port.port && $0.protocol == port.protocol.rawValue
                    && !$0.endpoint.address.isLoopback
            }
        }
    }

    /// Returns whether the program listens on this TCP port at an address that the sidecar connects to, or nil if that is unknown.
    private func isListening(for port: ServicePort) -> Bool? {
        guard let listening = try? listeningSockets(includingUDP: false),
            listening.count < Limits.listenersMaximum
        else { return nil }
        let place = driver.core.localDestination(of: port)
        let twin: IPAddress? =
            driver.isBeside ? .loopbackV6 : place.address.flatMap { driver.core.ipv6Equivalent(of: $0) }
        return listening.contains {
            $0.port == place.port
                && $0.listeningScope.isReachableFromMesh(ipv4Address: place.address, ipv6Address: twin)
        }
    }

    func hasSocketForDatagram(from source: Endpoint, to destination: Endpoint) -> Bool {
        guard let socket = try? diagSocket() else { return false }
        var datagram = mesh_connection(
            source: source.address.v4 ?? 0, destination: destination.address.v4 ?? 0,
            source_port: source.port,
            destination_port: destination.port)
        return mesh_takes_datagram(socket, &datagram) != 0
    }

    /// Handles a connection from the program to its own mesh address. The program reaches itself at the port that peers use, even
    /// if it listens only on 127.0.0.1 or the config's `serves` maps that port to another.
    func relayConnectionToOwnPort(at dialled: Endpoint) {
        let port = ServicePort(dialled.port, .tcp)
        reportListeningPorts()
        let isPublished = driver.core.configuration.publish.contains {
            $0.callee == nil && $0.target == port.port
        }
        guard driver.stage == .ready, driver.core.servedPorts.contains(port) || isPublished,
            isListening(for: port) == true
        else { return }
        do {
            try ownPorts.listenForOneConnection(
                at: dialled, relayingTo: driver.core.localDestination(of: port).port,
                isHTTP: driver.core.configuration.isHTTP(port))
        } catch {
            driver.logger.warning(
                "cannot listen on \(dialled) to connect the program to its own port: \(error)")
        }
    }

    func handleProgramStart(processID process: Int32) {
        processID = process
        startupDeadline = .now() + .nanoseconds(Int64(Limits.startTimeout.nanoseconds))
        reportListeningPorts()
    }

    /// Returns the number of bytes still queued in the exited program's sockets, or nil if no sock_diag socket is available.
    func queuedByteCountAfterProgramExit() -> Int? {
        guard let socket = try? diagSocket() else { return nil }
        return Int(clamping: mesh_closing_bytes(socket))
    }
}

extension mesh_listener {
    fileprivate var listeningScope: ListenerAddress {
        ListenerAddress(endpoint.address, isIPv6Only: is_ipv6_only != 0)
    }

    fileprivate var endpoint: Endpoint {
        let bytes = withUnsafeBytes(of: address) { Array($0.prefix(Int(address_size))) }
        return Endpoint(IPAddress(bytes) ?? IPAddress(v4: 0), port)
    }
}
