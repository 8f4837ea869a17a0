// A workload whose configuration names callers and no ports serves those on which its program listens.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension WorkloadConfiguration {
    /// Whether the program's UDP sockets count among those that say what it serves.
    package var findsDatagramPorts: Bool {
        serves.contains(.any) || network.lastPorts.keys.contains { $0.protocol == .udp }
    }

    /// The ports that are served, among those on which the program listens.
    func served(of listeners: [ProgramListener]) -> [ServicePort] {
        guard !serves.isEmpty else {
            return Set(listeners.filter { !$0.isLocal && $0.port.protocol == .tcp }.map(\.port)).sorted()
        }
        let named = servesNamed + listeners.map(\.port).filter(isInRange)
        guard serves.contains(.any) else { return Set(named).sorted() }
        // A port that a program opens on 127.0.0.1 beside a port for others isn't meant for others; nor is anything
        // there in a container, for which programs of images are made.
        let isLocal = image.name.isEmpty && listeners.allSatisfy { $0.isLocal || $0.mayBeClient }
        let open = listeners.filter { $0.mayBeClient ? !$0.isLocal : $0.isLocal == isLocal }
        return Set(open.map(\.port) + named).sorted()
    }
}

/// A socket on which the workload's program waits for others.
package struct ProgramListener: Hashable, Sendable {
    package let port: ServicePort
    /// Whether it is for the workload's own processes, thus on 127.0.0.1 or ::1.
    package let isLocal: Bool
    /// Whether it takes the datagrams of one peer alone.
    package let isConnected: Bool

    package init(_ port: ServicePort, isLocal: Bool, isConnected: Bool = false) {
        self.port = port
        self.isLocal = isLocal
        self.isConnected = isConnected
    }

    /// A UDP socket that waits for an answer looks like one whose port two programs have agreed on.
    var mayBeClient: Bool {
        port.protocol == .udp && (isConnected || port.port >= Limits.ephemeralPortsBegin)
    }
}

extension SidecarCore {
    /// The ports that callers may be allowed to use, configured or discovered.
    package var serves: [ServicePort] { authorizer.serves }

    /// The program runs, and listens there.
    mutating func listens(on listeners: [ProgramListener]) {
        // A program that leaves closes its ports, and callers are to go on waiting for them.
        guard configuration.servesWhatListens, !isStopping, !isLeaving else { return }
        let since = portsAwaitedSince ?? now.monotonic
        portsAwaitedSince = since
        let open = configuration.served(of: withoutClients(listeners))
        // A program may close a port behind its caller, and goes on speaking with that one.
        let left = authorizer.found.filter { port in
            !open.contains(port) && flows.values.contains { $0.direction == .inbound && $0.port == port }
        }
        let found = (open + left).sorted()
        let published = Set(configuration.gatewayPorts)
        openGatewayPorts = published.intersection(listeners.map(\.port))
        let isChanged = found != authorizer.found
        if isChanged {
            authorizer.adopt(found: found)
            redecide()
            downPorts.formIntersection(found)
        }
        downPorts.formUnion(published.subtracting(found))
        downPorts.subtract(listeners.map(\.port))
        downPorts.formUnion(left)
        // Callers wait for the first port for as long as a program may take to begin.
        if isChanged || !isAwaitingPorts { sendAllVerdicts() }
        lookAgain()
    }

    /// Each lookup of a name opens a UDP socket for a moment, and callers needn't hear of those. So such a socket counts
    /// once it has lasted, or when a caller asks because its datagram found no listener.
    private mutating func withoutClients(_ listeners: [ProgramListener]) -> [ProgramListener] {
        let doubtful = listeners.filter { $0.mayBeClient && !configuration.isInRange($0.port) }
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

    /// Whether verdicts are withheld, and callers wait, until the program opens a port.
    var isAwaitingPorts: Bool {
        guard configuration.servesWhatListens, authorizer.found.isEmpty, openGatewayPorts.isEmpty else {
            return false
        }
        guard let since = portsAwaitedSince else { return true }
        return now.monotonic - since < Limits.startTimeout
    }

    /// Checks the ports often while somebody waits for a port and while the program is young, else now and then; never
    /// while nobody is connected.
    private mutating func lookAgain() {
        let interests = links.values.compactMap(\.interest)
        let found = Set((authorizer.found + openGatewayPorts).map(\.port))
        let isMissed =
            isAwaitingPorts
            || interests.contains { (interest: CallInterest) -> Bool in
                switch interest {
                case .anyPort: found.isEmpty
                case .ports(let ports): !found.isSuperset(of: ports)
                }
            }
        guard isMissed || !interests.isEmpty else { return timers.remove(.ports) }
        let isYoung = portsAwaitedSince.map { now.monotonic - $0 < Limits.portsYouth } ?? true
        timers.set(
            .ports, at: now.monotonic + (isMissed || isYoung ? Limits.portsLookQuick : Limits.portsLook))
    }

    /// A caller says what it wants.
    mutating func lookForPorts() {
        if configuration.servesWhatListens, !isStopping { effects.append(.findPorts) }
    }
}

extension Limits {
    /// A UDP socket that is open for so long waits for more than one answer.
    static let lastingSocketDuration = MonotonicTime.Duration.milliseconds(500)
    /// How often the program's listening sockets are looked at: while a caller wants a port that isn't there, and else.
    static let portsLookQuick = MonotonicTime.Duration.milliseconds(50)
    static let portsLook = MonotonicTime.Duration.seconds(1)
    /// The time in which most programs open all of their ports.
    static let portsYouth = MonotonicTime.Duration.seconds(10)
}
