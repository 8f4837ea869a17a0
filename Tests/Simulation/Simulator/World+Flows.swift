// Flows of simulated sidecars, and what must hold of each byte.

import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Workloads

extension World {
    /// The workload of `index` connects to the address that a name was answered with.
    package func connect(_ index: Int, to destination: Endpoint) -> FlowHandle? {
        guard sidecars[index].listeners.contains(destination) else { return nil }
        let flow = newFlow(index)
        let own = Endpoint(sidecars[index].core.ownAddress!, UInt16(40_000 + flow.number % 20_000))
        sidecars[index].destinations[flow] = destination.address
        hand(.workloadDialled(flow, source: own, destination: destination, .tcp), to: index)
        return flow
    }

    /// Like `connect`, but a dial that finds no listener is held until the core lets it go.
    ///
    /// - Parameter done: has the flow, or nil where the program hears "refused".
    package func dial(_ index: Int, to destination: Endpoint, done: @escaping (FlowHandle?) -> Void) {
        if let flow = connect(index, to: destination) { return done(flow) }
        sidecars[index].lastFlow += 1
        let id = HeldConnectionAttemptID(number: sidecars[index].lastFlow)
        sidecars[index].heldDials[id] = { done($0.connect(index, to: destination)) }
        let own = Endpoint(sidecars[index].core.ownAddress!, 39_999)
        hand(.dialHeld(id, RefusedConnection(source: own, destination: destination, .tcp)), to: index)
    }

    /// Kills or revives the paths of all sessions between two sidecars, as a change of address does. New sessions still work.
    package func setPaths(between first: Int, and second: Int, areDead: Bool) {
        for (from, link) in links(between: first, and: second) {
            sidecars[from].links[link]?.isDead = areDead
        }
    }

    /// Whatever is sent on their present sessions arrives after `duration` at the earliest.
    package func stallPaths(between first: Int, and second: Int, for duration: MonotonicTime.Duration) {
        for (from, link) in links(between: first, and: second) {
            sidecars[from].lastArrival[link] = now.monotonic + duration
        }
    }

    private func links(between first: Int, and second: Int) -> [(from: Int, link: LinkID)] {
        [(first, second), (second, first)].flatMap { from, to in
            sidecars[from].links.filter { $0.value.sidecar == to }.map { (from: from, link: $0.key) }
        }
    }

    package func ask(_ index: Int, _ name: String, kind: NameServiceQuery.Kind = .a) -> DNSQueryID {
        sidecars[index].lastQuery += 1
        let query = DNSQueryID(number: sidecars[index].lastQuery)
        hand(.nameQuery(query, NameServiceQuery(kind: kind, name: name)), to: index)
        return query
    }

    func newFlow(_ index: Int) -> FlowHandle {
        sidecars[index].lastFlow += 1
        return FlowHandle(number: sidecars[index].lastFlow)
    }

    func openStream(
        _ flow: FlowHandle, _ link: LinkID, _ open: FlowOpenRequest, _ permit: FlowPermit, from index: Int,
        isOffered: Bool = false
    ) {
        checkLabel(of: flow, on: link, from: index)
        sidecars[index].lastStream += 2
        let stream = StreamID(number: sidecars[index].lastStream)
        sidecars[index].flows[flow] = SimulatedFlow(
            link: link, stream: stream, permit: permit, port: open.port, isCaller: true, isOffered: isOffered)
        hand(.streamOpened(flow, stream), to: index)
        transmit(on: link, from: index) { world, end in
            let inbound = world.newFlow(end.sidecar)
            world.sidecars[end.sidecar].flows[inbound] = SimulatedFlow(
                link: end.link, stream: stream, permit: nil, port: open.port, isCaller: false)
            world.hand(.inboundOpen(inbound, end.link, stream, open), to: end.sidecar)
        }
        if !isOffered { sendChunk(flow, of: index) }
    }

    /// The address of an instance leads to no other label.
    private func checkLabel(of flow: FlowHandle, on link: LinkID, from index: Int) {
        guard let address = sidecars[index].destinations[flow], let end = sidecars[index].links[link],
            let owner = sidecars.first(where: { $0.core.statement != nil && $0.core.ownAddress == address }),
            owner.core.statement?.tag != sidecars[end.sidecar].core.statement?.tag
        else { return }
        violations.append("the address of sidecar \(owner.index) has led to sidecar \(end.sidecar)")
    }

    /// The caller's program closes its connection.
    package func hangUp(_ flow: FlowHandle, of index: Int) {
        sidecars[index].flows[flow] = nil
        hand(.flowEnded(flow, .finished), to: index)
    }

    func deliver(_ flow: FlowHandle, _ port: ServicePort, _ permit: FlowPermit, at index: Int) {
        after(delay()) { world in
            guard world.sidecars[index].flows[flow] != nil else { return }
            // The shell tries again for as long as the program may be starting.
            if world.sidecars[index].startingPorts.contains(port) {
                return world.deliver(flow, port, permit, at: index)
            }
            guard world.sidecars[index].isUp(port) else {
                world.sidecars[index].flows[flow] = nil
                return world.hand(.deliveryFailed(flow, .workloadRefused), to: index)
            }
            world.sidecars[index].flows[flow]?.permit = permit
            world.hand(.delivered(flow), to: index)
        }
    }

    func sendChunk(_ flow: FlowHandle, of index: Int) {
        guard let sent = sidecars[index].flows[flow], !sidecars[index].isDead else { return }
        if sent.permit?.authorizeAndCountSent(World.chunkBytes) == true {
            check(index, sent, isSending: true)
            transmit(on: sent.link, from: index) { world, end in
                world.receiveChunk(on: end.link, sent.stream, at: end.sidecar)
            }
        }
        after(World.chunkInterval) { $0.sendChunk(flow, of: index) }
    }

    private func receiveChunk(on link: LinkID, _ stream: StreamID, at index: Int) {
        guard
            let (flow, state) = sidecars[index].flows.first(where: {
                $0.value.link == link && $0.value.stream == stream
            }), let permit = state.permit, permit.authorizeAndCountReceived(World.chunkBytes)
        else { return }
        sidecars[index].flows[flow]?.bytesReceived += World.chunkBytes
        sidecars[index].bytesReceived += World.chunkBytes
        check(index, state, isSending: false)
    }

    /// A byte has moved at `index`: the configuration of this moment must allow it, and both
    /// certificates must stand.
    private func check(_ index: Int, _ flow: SimulatedFlow, isSending: Bool) {
        guard let end = sidecars[index].links[flow.link] else {
            return violations.append("a byte moved at \(index) without a session")
        }
        let own = sidecars[index].core.configuration
        let other = sidecars[end.sidecar].core.configuration.workload
        let isHeard = (flow.isCaller ? own.publishes : own.subscribes).contains {
            $0.peers?.matches(other) ?? (other.namespace == own.workload.namespace)
        }
        let isAllowed =
            flow.port.isChannelPort
            ? isHeard
            : flow.isCaller
                ? own.calls.contains { $0.target == other && ($0.port ?? flow.port.port) == flow.port.port }
                : own.serves.contains(flow.port)
                    && own.accepts.contains {
                        $0.from.matches(other) && ($0.ports.isEmpty || $0.ports.contains(flow.port.port))
                    }
        if !isAllowed { violations.append("a byte moved at \(own.workload) that its configuration denies") }
        let caller = flow.isCaller ? own.workload : other
        let epoch = sidecars[index].core.policyEpoch
        if denied[epoch]?.contains(caller) == true {
            violations.append("a byte moved at \(own.workload) that policy \(epoch) denies")
        }
        if let end = sidecars[index].credential?.certificate.notAfter, now.wall >= end {
            violations.append("a byte moved at \(own.workload) after its certificate's end")
        }
    }
}

extension ControlFrame {
    /// The frame as the first release reads and writes it.
    var asBefore: ControlFrame {
        switch self {
        case .ask(let interest, _): return .calls(interest)
        case .verdicts(var verdicts):
            verdicts.question = nil
            return .verdicts(verdicts)
        default: return self
        }
    }
}
