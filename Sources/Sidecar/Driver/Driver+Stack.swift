// The workload's traffic through its TAP: on both datapaths whatever leaves the mesh, and on `slirp` the mesh's too.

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

extension Driver: StackClientDelegate {
    /// A replacement has usually met its callees again within a tenth of this time.
    private static let reconnectionTimeout = MonotonicTime.Duration.seconds(2)

    private var isSlirp: Bool { network?.datapath == .slirp }

    /// Waits for the workload's first frame. Without a TAP there is no way out, and no stack.
    func startStack() {
        guard let tap, stack == nil, let own = core.ownAddress?.v4 else { return }
        let path = instanceDirectory + "/" + MeshPaths.stackLogName
        let log =
            launch.logsToStandardError
            ? dup(STDERR_FILENO) : Glibc.open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        let starter = LauncherStackStarter(launcher: Sidecar.launcherSocket, log: log)
        let stack = StackClient(
            StackClient.Settings(
                tap: tap, own: IPv4Address(number: own), datapath: network?.datapath ?? .veth,
                starter: starter),
            events: socketEvents, delegate: self)
        stack.start()
        self.stack = stack
        followHostNameServers()
        if isSlirp {
            stack.serve(range.nameService)
            feed(.seesRefusedDials)
        }
        for listener in stackListeners where listener.flowProtocol == .tcp { stack.serve(listener.endpoint) }
        for (endpoint, until) in earlyAllowances { allowEgress(endpoint, until) }
        for (range, until) in earlyRanges { allowEgress(range, until) }
        earlyAllowances = []
        earlyRanges = []
    }

    func allowEgress(_ endpoint: Endpoint, _ until: MonotonicTime?) {
        guard let stack else { return earlyAllowances.append((endpoint, until)) }
        if !stack.allow(endpoint, until: until) {
            logger.warning("egress to \(endpoint) can't be allowed")
        }
    }

    /// A reload may add a line that leads into the workload's own range, which only a new start can leave.
    func tellOfHiddenEgress() {
        var choice = RangeChoice(core.configuration)
        choice.kept = range
        guard choice.ranges.own != range else { return }
        logger.warning(
            "egress names addresses in \(range), which is the mesh to this workload: restart it")
    }

    func revokeEgress(_ endpoint: Endpoint) {
        earlyAllowances.removeAll { $0.0 == endpoint }
        stack?.revoke(endpoint)
    }

    func allowEgress(_ range: EgressRange, _ until: MonotonicTime?) {
        guard let stack else { return earlyRanges.append((range, until)) }
        if !stack.allow(range, until: until) { logger.warning("egress to \(range) can't be allowed") }
    }

    func revokeEgress(_ range: EgressRange) {
        earlyRanges.removeAll { $0.0 == range }
        stack?.revoke(range)
    }

    // MARK: TCP to virtual addresses

    package func stack(
        _ stack: StackClient, asks id: StackQuestionID, from source: Endpoint, to destination: Endpoint
    ) {
        let listener = StackListener(destination, .tcp)
        if destination == range.nameService || stackListeners.contains(listener) {
            return stack.answer(id, .open)
        }
        stack.answer(id, .wait)
        answer(id, of: stack, after: RefusedDial(source: source, destination: destination, .tcp))
    }

    /// Answers once the callee has been asked for the port.
    private func answer(_ id: StackQuestionID, of stack: StackClient, after dial: RefusedDial) {
        hold(dial) { [unowned self, weak stack] in
            guard let stack else { return }
            if stackListeners.contains(StackListener(dial.destination, .tcp)) {
                return stack.answer(id, .open)
            }
            // A replacement may see a call before it has a session with the callee, whom it can't ask until then.
            if launch.incarnation > 1,
                MonotonicTime.current() - startedAt.monotonic < Driver.reconnectionTimeout
            {
                return socketEvents.later(.milliseconds(20)) { [self] in answer(id, of: stack, after: dial) }
            }
            feed(.dialRefused(dial))
            stack.answer(id, .refuse)
        }
    }

    package func stack(
        _ stack: StackClient, opened flow: CInt, for id: StackQuestionID, from source: Endpoint,
        to destination: Endpoint
    ) {
        if destination == range.nameService { return names.serve(flow) }
        if destination == range.state {
            if let state { state.adopt(flow, from: source.description) } else { close(flow) }
            return
        }
        let connection = StackConnection(id, from: source, to: destination, in: stack)
        dialled(flow, local: destination, remote: source, stack: connection)
    }

    package func stack(_ stack: StackClient, ended id: StackQuestionID, isClean: Bool) {
        stackFlows[id]?.stackEnded(isClean: isClean)
    }

    // MARK: UDP to virtual addresses

    package func stack(
        _ stack: StackClient, received datagram: [UInt8], from source: Endpoint, to destination: Endpoint
    ) {
        if destination == range.nameService || stack.answersQuestions(at: destination) {
            return names.received(
                datagram, .frames { [weak stack] in stack?.send($0, from: destination, to: source) })
        }
        let listener = stackDatagrams[destination]
        if let association = callerPorts.framed(from: destination, to: source, orAnyPort: listener == nil) {
            return association.answer(ByteBuffer(bytes: datagram), fromPort: source.port)
        }
        if let listener { return listener.received(ByteBuffer(bytes: datagram), from: source) }
        let dial = RefusedDial(source: source, destination: destination, .udp)
        hold(dial) { [unowned self, weak stack] in
            if let listener = stackDatagrams[destination] {
                return listener.received(ByteBuffer(bytes: datagram), from: source)
            }
            feed(.dialRefused(dial))
            stack?.refuse(datagramFrom: source, to: destination)
        }
    }

    // MARK: Listeners

    /// On `slirp` a listener is an entry in the stack. For other endpoints the stack asks before it completes a connection.
    func listenInStack(_ address: IPAddress, _ port: ServicePort) {
        let endpoint = Endpoint(address, port.port)
        stackListeners.insert(StackListener(endpoint, port.protocol))
        if port.protocol == .tcp { stack?.serve(endpoint) }
        guard port.protocol == .udp else { return }
        let listener = stackDatagrams[endpoint] ?? stackListener(at: endpoint)
        listener.isServed = true
        stackDatagrams[endpoint] = listener
    }

    func stackListener(at endpoint: Endpoint) -> DatagramListener {
        DatagramListener(
            endpoint, owner: self,
            answers: { [unowned self] in
                stack?.send($0, from: endpoint, to: $1)
            })
    }

    func unlistenInStack(_ address: IPAddress, _ port: ServicePort) {
        let endpoint = Endpoint(address, port.port)
        stackListeners.remove(StackListener(endpoint, port.protocol))
        if port.protocol == .tcp { stack?.withdraw(endpoint) }
        if port.protocol == .udp { stackDatagrams.removeValue(forKey: endpoint)?.close() }
    }

    // MARK: Egress

    package func stack(_ stack: StackClient, reports egress: EgressReport) {
        if case .refused(_, let attempts) = egress.event { counters.egressRefusals += UInt64(attempts) }
        if egress.tuple.destination.port == WorkloadResolver.port { followHostNameServers() }
        feed(egress.input)
    }

    package func stack(_ stack: StackClient, counts counters: StackCounters) { stackCounters = counters }

    package func orphans(of stack: StackClient) -> [FourTuple] {
        guard launch.incarnation > 1 || hasLostStack else { return [] }
        return connections().compactMap { connection in
            let destination = IPv4Address(number: connection.destination)
            // On `veth`, connections within the mesh bypass the stack.
            let isCarried =
                range.contains(destination)
                ? isSlirp && range.isDialled(destination) : core.ranges.alias?.contains(destination) != true
            guard isCarried, connection.source == core.ownAddress?.v4,
                connection.source != connection.destination
            else { return nil }
            return FourTuple(
                source: IPv4Endpoint(IPv4Address(number: connection.source), connection.source_port),
                destination: IPv4Endpoint(destination, connection.destination_port))
        }
    }

    package func stack(_ stack: StackClient, ended reason: String) {
        hasLostStack = true
        for flow in stackFlows.values { flow.stackEnded(isClean: false) }
        logger.error("the user-space stack ended, the next frame starts it again: \(reason)")
    }
}

/// Asks the launcher, which executes what the sidecar's filter doesn't let it.
private final class LauncherStackStarter: StackStarter {
    private let launcher: Int32
    /// The descriptor for the process's log.
    private let log: Int32

    init(launcher: Int32, log: Int32) {
        self.launcher = launcher
        self.log = log
    }

    func startStack(channel: CInt) throws(SystemError) {
        let message = SidecarMessage.startStack.encoded()
        guard mesh_send(launcher, message, message.count, [channel, log], 2) == message.count else {
            throw SystemError("message to mesh-launch")
        }
    }

    func endStack() {
        let message = SidecarMessage.endStack.encoded()
        _ = mesh_send(launcher, message, message.count, nil, 0)
    }
}

struct StackListener: Hashable {
    var endpoint: Endpoint
    var flowProtocol: FlowProtocol
    init(_ endpoint: Endpoint, _ flowProtocol: FlowProtocol) {
        self.endpoint = endpoint
        self.flowProtocol = flowProtocol
    }
}
