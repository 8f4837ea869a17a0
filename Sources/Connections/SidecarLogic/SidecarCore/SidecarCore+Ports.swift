// Port discovery. If a workload's config allows callers but lists no ports, the workload serves the ports that its program listens on.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension WorkloadConfiguration {
    /// Whether port discovery includes the program's UDP sockets.
    package var discoversUDPPorts: Bool {
        serves.contains(.any) || network.lastPorts.keys.contains { $0.protocol == .udp }
    }

    /// Returns the ports that the workload serves, given the program's listening sockets.
    func servedPorts(of listeners: [ProgramListeningSocket]) -> [ServicePort] {
        guard !serves.isEmpty else {
            return Set(listeners.filter { !$0.isLocal && $0.port.protocol == .tcp }.map(\.port)).sorted()
        }
        let named = listedServedPorts + listeners.map(\.port).filter(isInServedPortRange)
        guard serves.contains(.any) else { return Set(named).sorted() }
        // Don't discover ports on 127.0.0.1 if the program also listens on an external address. Never discover them for a program
        // from an image, because such programs are written for containers.
        let isLocal = image.name.isEmpty && listeners.allSatisfy { $0.isLocal || $0.mayBeClient }
        let open = listeners.filter { $0.mayBeClient ? !$0.isLocal : $0.isLocal == isLocal }
        return Set(open.map(\.port) + named).sorted()
    }
}

/// A listening socket of the workload's program.
package struct ProgramListeningSocket: Hashable, Sendable {
    package let port: ServicePort
    /// Whether the socket is bound to a loopback address, such as 127.0.0.1 or ::1, or to the loopback device.
    package let isLocal: Bool
    /// Whether this is a UDP socket connected to a single peer.
    package let isConnected: Bool

    package init(_ port: ServicePort, isLocal: Bool, isConnected: Bool = false) {
        self.port = port
        self.isLocal = isLocal
        self.isConnected = isConnected
    }

    /// Whether this may be a UDP client socket, which looks the same as a server on a negotiated port.
    var mayBeClient: Bool {
        port.protocol == .udp && (isConnected || port.port >= Limits.ephemeralPortsBegin)
    }
}

extension SidecarCore {
    /// The ports that callers may be allowed to use, configured or discovered.
    package var servedPorts: [ServicePort] { authorizer.servedPorts }

    /// Updates the served ports from a scan of the program's sockets.
    mutating func updateServedPorts(from listeners: [ProgramListeningSocket]) {
        // Ignore port scans while the program is being replaced. The old program closes its ports, but callers must keep waiting
        // for those ports.
        guard configuration.servesDetectedPorts, !isStopping, !isLeaving else { return }
        let since = portsAwaitedSince ?? now.monotonic
        portsAwaitedSince = since
        let open = configuration.servedPorts(of: excludingClientSockets(listeners))
        // Keep serving closed ports that still have inbound flows, because a program may close its listener and keep using the
        // accepted connections.
        let left = authorizer.found.filter { port in
            !open.contains(port) && flows.values.contains { $0.direction == .inbound && $0.port == port }
        }
        let found = (open + left).sorted()
        let published = Set(configuration.gatewayPorts)
        openGatewayPorts = published.intersection(listeners.map(\.port))
        let isChanged = found != authorizer.found
        if isChanged {
            authorizer.setDiscoveredPorts(found)
            reauthorizeFlows()
            downPorts.formIntersection(found)
        }
        downPorts.formUnion(published.subtracting(found))
        downPorts.subtract(listeners.map(\.port))
        downPorts.formUnion(left)
        // Callers aren't told which ports they may use while the program's first port is awaited. They keep waiting until a port
        // opens or the start timeout expires.
        if isChanged || !isAwaitingPorts { sendPortVerdictsToAllCallers() }
        schedulePortScan()
    }

    /// Filters out short-lived UDP sockets, such as those of DNS lookups. A socket that may be a client's is kept if it is
    /// unconnected and has stayed open long enough. Such a socket is also kept when a caller asks for the open ports because its
    /// datagram found no listener.
    private mutating func excludingClientSockets(_ listeners: [ProgramListeningSocket])
        -> [ProgramListeningSocket]
    {
        let doubtful = listeners.filter { $0.mayBeClient && !configuration.isInServedPortRange($0.port) }
        clientPortsSince = Dictionary(doubtful.map { ($0.port, clientPortsSince[$0.port] ?? now.monotonic) })
        { $1 }
        let isAsked = !isAwaitingPorts && links.values.contains { ($0.question?.number ?? 0) > 0 }
        let found = Set(authorizer.found)
        return listeners.filter { listener in
            guard listener.mayBeClient, let since = clientPortsSince[listener.port] else { return true }
            return isAsked || found.contains(listener.port)
                || !listener.isConnected && now.monotonic - since >= Limits.lastingSocketDuration
        }
    }

    /// Whether the sidecar is waiting for the program to open its first port. Meanwhile the sidecar withholds its verdicts
    /// (per-port access decisions), so callers wait too.
    var isAwaitingPorts: Bool {
        guard configuration.servesDetectedPorts, authorizer.found.isEmpty, openGatewayPorts.isEmpty else {
            return false
        }
        guard let since = portsAwaitedSince else { return true }
        return now.monotonic - since < Limits.startTimeout
    }

    /// Schedules the next scan of the program's sockets. Scans are frequent while a port is awaited or the program has just
    /// started. They stop if no caller is connected and no port is awaited.
    private mutating func schedulePortScan() {
        let interests = links.values.compactMap(\.interest)
        let found = Set((authorizer.found + openGatewayPorts).map(\.port))
        let isMissed =
            isAwaitingPorts
            || interests.contains { (interest: CallerDeclaredPorts) -> Bool in
                switch interest {
                case .anyPort: found.isEmpty
                case .ports(let ports): !found.isSuperset(of: ports)
                }
            }
        guard isMissed || !interests.isEmpty else { return timers.remove(.ports) }
        let isYoung = portsAwaitedSince.map { now.monotonic - $0 < Limits.portStartupDuration } ?? true
        timers.set(
            .ports,
            at: now.monotonic + (isMissed || isYoung ? Limits.fastPortScanInterval : Limits.portScanInterval))
    }

    /// Asks the I/O layer to scan the program's sockets, if port discovery is enabled.
    mutating func requestPortScan() {
        if configuration.servesDetectedPorts, !isStopping { effects.append(.findPorts) }
    }
}

extension Limits {
    /// An unconnected UDP socket that stays open this long is treated as a server socket.
    static let lastingSocketDuration = MonotonicTime.Duration.milliseconds(500)
    /// The fast scan interval applies while a port is awaited or the program has just started. The slow interval applies otherwise.
    static let fastPortScanInterval = MonotonicTime.Duration.milliseconds(50)
    static let portScanInterval = MonotonicTime.Duration.seconds(1)
    /// The startup period during which ports are scanned frequently. Most programs open all of their ports within it.
    static let portStartupDuration = MonotonicTime.Duration.seconds(10)
}
