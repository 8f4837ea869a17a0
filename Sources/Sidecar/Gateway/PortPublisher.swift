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

/// The state of a connection from a client outside the mesh, not including the socket.
private struct OutsideClient {
    let line: PortPublication
    /// Called once, when the client's flow closes.
    let release: () -> Void
}

/// Serves the published ports, on sockets opened by the launcher. Unless `requestsPorts` is true, this sidecar itself opens the
/// ports that a reload adds.
///
/// If a port forwards to another workload, each outside client becomes an ordinary outbound flow. Its socket may be passed to a
/// callee on this host. Otherwise its data is sent over a session.
final class PortPublisher {
    private let driver: SidecarDriver
    private(set) var portProxy: PortProxy?
    private var publishedSockets: [Int32] = []
    /// The TCP listeners that were shut down when the program exited. The port proxy still needs their descriptors to match open
    /// connections to rules.
    private var closedPorts: [(line: PortPublication, socket: Int32)] = []
    let substitutes = SharedSubstituteAddressTable()
    /// The UDP sockets of the `publish` entries that forward to other workloads.
    private var publishedDatagrams: [Int32: PublishedUDPPort] = [:]
    /// The flows of outside clients that are forwarded to other workloads.
    private var clients: [FlowHandle: OutsideClient] = [:]
    private lazy var gatewaySockets = GatewayHostSocketSet(driver)

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Whether this sidecar asks the launcher to open and close host ports at run time, so that changing a privileged port needs
    /// no restart. False for the HTTPS server's sidecar if its launcher passed the ports at startup, as release 0.2.0 does.
    private var requestsPorts: Bool {
        driver.isGateway || driver.workload == .sites && publishedSockets.isEmpty
    }

    var hasClients: Bool { !clients.isEmpty }

    /// Stores a socket that the launcher opened for a `publish` entry.
    func addSocketOpenedByLauncher(_ socket: Int32?) {
        guard let socket else { return }
        publishedSockets.append(socket)
    }

    func apply(_ rules: PortProxyAdmissionRules) {
        // Most workloads publish nothing, so they don't need the proxy's thread and tables.
        guard portProxy != nil || !rules.entries.isEmpty else { return }
        let lines = rules.entries.map(\.publication)
        // After the program has exited, open no more ports, unless this sidecar is a gateway. The access rules still apply to the
        // open connections.
        let isClosed: Bool = driver.drainer.isDraining && !driver.isGateway
        let unused =
            requestsPorts && !isClosed ? gatewaySockets.reconcileReturningUnusedSockets(with: lines) : []
        // Don't accept clients before there is a certificate, because the rules would refuse them all. They wait in the listen backlog.
        guard driver.identity.credentials != nil else { return }
        do {
            let portProxy = try self.portProxy ?? makePortProxy(isVeth: driver.network?.datapath == .veth)
            self.portProxy = portProxy
            let sockets: [Int32] = lines.map { line in
                guard !isClosed else {
                    return closedPorts.first { $0.line.sharesSocket(with: line) }?.socket ?? -1
                }
                return requestsPorts ? gatewaySockets.socket(for: line) : publishedSocket(for: line)
            }
            portProxy.applyRules(rules, adoptUDPSockets(lines, sockets), closing: unused)
        } catch {
            driver.logger.error("cannot serve published ports: \(error)")
        }
    }

    /// Closes the published ports, so that the next instance can bind them.
    func closeAll() {
        guard let portProxy else { return }
        gatewaySockets.cancelRequests()
        for line in driver.core.portProxyRules.entries.map(\.publication) where line.port.protocol == .tcp {
            let socket: Int32? =
                requestsPorts
                ? gatewaySockets.socket(for: line) : publishedSockets.first(where: line.matchesBoundSocket)
            if let socket { closedPorts.append((line, socket)) }
        }
        for id in clients.keys.sorted() { (driver.router.flows[id] as? any UDPAssociation)?.expire() }
        for socket in publishedDatagrams.keys {
            driver.socketEvents.unwatch(socket)
            close(socket)
        }
        publishedDatagrams = [:]
        portProxy.closePorts()
    }

    private func makePortProxy(isVeth: Bool) throws(SystemError) -> PortProxy {
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        let loop = driver.loop
        let logger = driver.logger
        let http: PortProxyHTTPInterface? = driver.http?.ports.map { inspected in
            PortProxyHTTPInterface(
                targets: driver.core.configuration.httpProgramPorts, pairs: inspected.pairs
            ) {
                event in
                loop.execute { bound.value.driver.http?.ports?.handle(event) }
            }
        }
        let portProxy = try PortProxy(
            sockets: driver.sockets, isVeth: isVeth,
            servesSites: driver.core.configuration.workload == .sites, http: http,
            substitutes: substitutes,
            descriptorsMaximum: driver.counters.descriptorsMaximum,
            log: { logger.warning("\($0)") },
            report: { reports, arrivals in
                loop.execute {
                    if !reports.isEmpty { bound.value.driver.submitToCore(.cameToPortProxy(reports)) }
                    for arrival in arrivals { bound.value.acceptClient(arrival) }
                }
            })
        if driver.program.processID != nil {
            // The program is already running. So the new proxy retries refused connections only for the rest of the program's
            // startup timeout.
            let left = UInt64(max(0, (driver.program.startupDeadline - .now()).nanoseconds))
            portProxy.setStartupDeadline(timeout: MonotonicTime.current() + .init(nanoseconds: left))
        }
        return portProxy
    }

    /// Opens the ports of a new configuration. Returns an error message if it can't be applied, or nil on success.
    func openPortsForReload(_ configuration: WorkloadConfiguration) -> String? {
        if driver.isGateway, !configuration.isGateway {
            return
                "publish: without a program, every port must name a workload, as in 80:web:8080"
        }
        guard driver.network != nil, !requestsPorts, !driver.drainer.isDraining else { return nil }
        for publication in configuration.publish where publishedSocket(for: publication) < 0 {
            return
                "publish \(publication.spelling): cannot open host port \(publication.port); "
                + "a port below 1024 requires a restart, and any other port is already in use "
                + "(ss -lnp sport = :\(publication.port.port))"
        }
        return nil
    }

    /// Returns the socket for a `publish` entry, binding it if necessary. Logs the error and returns -1 if that fails.
    private func publishedSocket(for publication: PortPublication) -> Int32 {
        if let known = publishedSockets.first(where: { publication.matchesBoundSocket($0) }) { return known }
        let address = publication.address?.bytes ?? []
        let isStream: Int32 = publication.port.protocol == .tcp ? 1 : 0
        let socket = mesh_publish(address, address.count, publication.port.port, isStream)
        guard socket >= 0 else {
            driver.logger.error("cannot publish \(publication.spelling): \(SystemError("bind"))")
            return -1
        }
        publishedSockets.append(socket)
        return socket
    }

    func stopAccepting() {
        portProxy?.stopAccepting()
        for socket in publishedDatagrams.keys { driver.socketEvents.unwatch(socket) }
    }

    /// Writes the published ports, the clients they allow, and the addresses by which the workload sees its
    /// clients.
    func writeStatus(to json: inout JSONWriter) {
        let substitutes = substitutes.all
        guard !driver.core.portProxyRules.entries.isEmpty || !substitutes.isEmpty else { return }
        let seen = portProxy?.connectedClientReports() ?? []
        json.member("published", array: driver.core.portProxyRules.entries) { writer, entry in
            let publication = entry.publication
            writer.writeObject {
                $0.member("address", publication.address?.description)
                $0.member("port", publication.port.port)
                $0.member("protocol", publication.port.protocol.description)
                $0.member("to", publication.target)
                $0.member("from", strings: publication.from.map(\.description))
                if let callee = publication.callee { $0.member("workload", callee.description) }
                let listens = !requestsPorts || gatewaySockets.socket(for: publication) >= 0
                $0.member("listens", listens)
                if let code = gatewaySockets.bindErrno(for: publication) { $0.member("errno", code) }
                $0.member("open", entry.decision.isAllowed && listens)
                $0.member("rule", entry.decision.rule)
                $0.member(
                    "clients",
                    UInt64(
                        seen.count { $0.rule == entry.decision.rule }
                            + clients.values.count { $0.line.sharesSocket(with: publication) }))
            }
        }
        json.member("stand_ins", array: substitutes) { writer, pair in
            writer.writeObject {
                $0.member("address", pair.address.description)
                $0.member(
                    "address_v6", SubstituteClientAddressPool.ipv6Equivalent(of: pair.address).description)
                $0.member("client", pair.client.description)
            }
        }
    }

    func expireIdleUDPClients(at now: MonotonicTime) {
        for port in publishedDatagrams.values { port.listener.removeExpiredDenials(at: now) }
    }

    func isOutsideClient(_ id: FlowHandle) -> Bool { clients[id] != nil }

    /// Registers an outside client's flow. `release` is called once, when the flow closes.
    func addClient(_ id: FlowHandle, of line: PortPublication, release: @escaping () -> Void) {
        clients[id] = OutsideClient(line: line, release: release)
    }

    /// Handles the launcher's response to a request for a port.
    func handleLauncherPortResponse(for line: PortPublication, socket: Int32?, errorCode failure: Int32) {
        if gatewaySockets.storeLauncherResponse(socket: socket, for: line, errorCode: failure) {
            apply(driver.core.portProxyRules)
        }
    }

    // MARK: Outside clients

    private func acceptClient(_ arrival: CrossWorkloadClientConnection) {
        guard driver.stage != .stopping, driver.router.socketCount < driver.router.flowsMaximum else {
            driver.counters.refusedConnections += 1
            arrival.load.adjustCount(by: -1)
            return Socket.abort(arrival.socket)
        }
        let flow = FlowSocket(
            arrival.socket, handle: driver.router.nextFlowHandle(), owner: driver.router,
            events: driver.socketEvents)
        flow.preface = arrival.header
        flow.isLendable = arrival.client.port != 0
        driver.router.insert(flow, as: flow.handle)
        clients[flow.handle] = OutsideClient(line: arrival.line) { [load = arrival.load] in
            load.adjustCount(by: -1)
        }
        driver.submitToCore(.clientCame(flow.handle, arrival.client, by: arrival.line))
        flow.startWatching()
    }

    func removeClient(_ id: FlowHandle, _ reason: CloseReason) {
        guard !clients.isEmpty, let client = clients.removeValue(forKey: id) else { return }
        client.release()
        if client.line.isForwarded, reason != .finished, reason != .workloadReset {
            driver.launcher.send(.clientRefused)
        }
    }

    /// Moves the UDP sockets of entries that forward to other workloads onto the event loop.
    ///
    /// - Parameter sockets: one for each `publish` entry, or -1 if it isn't open.
    /// - Returns: `sockets`, with -1 in place of those that were moved.
    private func adoptUDPSockets(_ lines: [PortPublication], _ sockets: [Int32]) -> [Int32] {
        var former = publishedDatagrams
        publishedDatagrams = [:]
        defer { for socket in former.keys { driver.socketEvents.unwatch(socket) } }
        return zip(lines, sockets).map { line, socket in
            guard socket >= 0, line.callee != nil, line.port.protocol == .udp else { return socket }
            let port = former.removeValue(forKey: socket) ?? PublishedUDPPort(socket, line, driver)
            port.updatePortConfiguration(line)
            publishedDatagrams[socket] = port
            return -1
        }
    }
}

extension PortPublication {
    fileprivate func matchesBoundSocket(_ socket: Int32) -> Bool {
        let type = Socket.value(.socketLevel(SO_TYPE), of: socket)
        guard let local = Socket.localEndpoint(of: socket), local.port == port.port,
            (type == Int32(SOCK_STREAM.rawValue)) == (port.protocol == .tcp)
        else { return false }
        let isAny = local.address.high == 0 && local.address.low == 0
        return address.map { $0 == local.address } ?? isAny
    }
}
