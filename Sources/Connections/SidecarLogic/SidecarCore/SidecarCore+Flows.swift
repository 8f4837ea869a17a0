// The lifecycle of flows and their permits (authorizations), from the first authorization check to the final flow record.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    // MARK: Outbound

    mutating func handleOutboundOpen(
        _ id: FlowHandle, _ source: Endpoint, _ destination: Endpoint, _ flowProtocol: FlowProtocol
    ) {
        let port = ServicePort(destination.port, flowProtocol)
        guard !isStopping, let address = addresses?.ipv4Address(for: destination.address),
            let name = addresses?.peer(at: address),
            callees[name] != nil
        else { return effects.append(.cut(id, .policy)) }
        var flow = Flow(
            direction: .outbound, workload: name, port: port, source: source, destination: destination,
            phase: .waiting, since: now.monotonic)
        flow.route.subset = instanceSubset(forAddress: address)
        if let subset = flow.route.subset { markSubsetInUseAndConnect(subset, of: name) }
        routeOutboundFlow(id, flow)
    }

    /// Routes an outbound flow to an instance of its callee, or queues it until one is available.
    mutating func routeOutboundFlow(_ id: FlowHandle, _ flow: Flow) {
        let name = flow.workload
        flows[id] = flow
        // Limit the number of flows that wait for an instance of the callee. Flows from published ports are exempt, because they
        // have their own limit. Flows from the HTTP process are exempt too, because they serve a connection that is already open.
        guard
            flow.publication != nil || flow.route.connection != nil
                || (callees[name]?.waiting.count ?? 0) < Limits.waitingFlowsMaximum
        else {
            return cutFlow(id, reason: .limit, notifyPeer: false)
        }
        timers.set(.wait(id), at: now.monotonic + Limits.flowWait)
        if !isConnectedToAllInstances(of: name) { subscribeAndConnectToCallee(name) }
        assignFlowToInstance(id)
    }

    /// Returns whether this sidecar has finished discovering the instances of the callee `name`, and has at least as many
    /// sessions with the callee as there are announced instances.
    private mutating func isConnectedToAllInstances(of name: PeerName) -> Bool {
        callees.readValue(name) { $0.isWanted && $0.isSettled && $0.providers.count <= $0.sessions.count }
            == true
    }

    /// Authorizes an outbound flow, and asks an instance of the callee to accept it. `link` is the connection to that instance.
    mutating func startOutboundFlow(_ id: FlowHandle, _ flow: Flow, on link: LinkID) {
        let decision: Decision =
            denialOfForwardedOutsideClient(flow, on: link)
            ?? authorizeFlow(flow.direction, flow.workload, flow.port, on: link)
        flows.modifyValue(id) { ($0.link, $0.rule) = (link, decision.rule) }
        guard !isBlockedByRecordQueue else { return cutFlow(id, reason: .unrecorded, notifyPeer: false) }
        guard let permit = authorizer.makeFlowPermit(for: decision) else {
            return cutFlow(id, reason: decision.reason, notifyPeer: false)
        }
        flows.modifyValue(id) { [now] in ($0.permit, $0.phase, $0.since) = (permit, .opening, now.monotonic) }
        attributeFlowToInstance(id, flow, session: link)
        startFlowAcceptTimeout(for: id, port: flow.port)
        // Set a timeout for the callee's answer even if the callee has only one instance. If the timeout expires, that instance
        // is marked as unresponsive, so any instance that appears later is preferred immediately.
        timers.set(.answer(id), at: now.monotonic + Limits.answerTimeout)
        var open = FlowOpenRequest(port: flow.port, sourcePort: flow.source.port)
        if flow.publication != nil, ingressRoute(of: flow).isOutside { open.client = flow.source }
        let isIdle = isSessionIdle(link)
        startPeerReplyTimeout(on: link)
        guard isIdle || hasMultipleInstances(flow.workload) else {
            return effects.append(.openStream(id, link, open, permit))
        }
        flows[id]?.isOffered = true
        effects.append(.offerStream(id, link, open, permit))
    }

    /// Sets the timeout for a flow to be accepted. A TCP flow waits as long as the kernel would wait for a program with a full
    /// listen backlog. If the session with the peer is dead, the session's own timeout (its lease) detects that sooner.
    private mutating func startFlowAcceptTimeout(for id: FlowHandle, port: ServicePort) {
        let isConnection: Bool = port.protocol == .tcp && port != .channels
        timers.set(.wait(id), at: now.monotonic + (isConnection ? Limits.backlogTimeout : Limits.flowWait))
    }

    mutating func handleStreamOpened(_ id: FlowHandle, _ stream: StreamID) {
        guard let link = flows.readValue(id, { $0.link }) else { return }
        let name = flowID(of: stream, on: link)
        flows.modifyValue(id) { ($0.stream, $0.id) = (stream, name) }
        links.modifyValue(link) { $0.flows[stream] = id }
    }

    mutating func handleStreamAccepted(_ stream: StreamID, on link: LinkID) {
        guard let id = links.readValue(link, { $0.flows[stream] }),
            let (direction, isOffered) = flows.readValue(id, { ($0.direction, $0.isOffered) }),
            direction == .outbound
        else { return }
        timers.remove(.answer(id))
        flows.modifyValue(id) { [now] in ($0.route.acceptedAt, $0.isOffered) = (now.monotonic, false) }
        if isOffered { effects.append(.joinStream(id)) }
        markFlowOpen(id)
    }

    /// Handles the peer's refusal or reset of a flow.
    mutating func handlePeerReset(_ stream: StreamID, _ reason: CloseReason, on link: LinkID) {
        guard let id = links[link]?.flows[stream] else { return }
        flows.modifyValue(id) { $0.route.isReset = true }
        if flows[id]?.isOffered == true { return retryOnAnotherInstance(id, reason, notifyPeer: false) }
        cutFlow(id, reason: reason, notifyPeer: false)
    }

    // MARK: Inbound

    mutating func handleInboundOpen(
        _ id: FlowHandle, _ link: LinkID, _ stream: StreamID, _ open: FlowOpenRequest
    ) {
        guard !isStopping, let caller = links.readValue(link, { $0.peer?.workload }) else {
            return effects.append(.send(link, .reset(stream, .shutdown)))
        }
        // Channels and the forwarding of outside clients end at the pool.
        guard !caller.isForeign || open.port != .channels && open.client == nil else {
            return effects.append(.send(link, .reset(stream, .policy)))
        }
        if open.port == .channels { return handlePublisherFlowRequest(id, on: link, stream: stream) }
        guard !isWithheld else {
            return effects.append(.send(link, .reset(stream, .workloadRefused)))
        }
        guard flows.count < Limits.flowsMaximum else {
            return effects.append(.send(link, .reset(stream, .limit)))
        }
        guard !isBlockedByRecordQueue else {
            return effects.append(.send(link, .reset(stream, .unrecorded)))
        }
        let decision = authorizeFlow(.inbound, caller, open.port, on: link)
        guard let permit = authorizer.makeFlowPermit(for: decision), let own = ownAddress,
            let shared = assignAndPersistAddress(toPeer: caller)
        else { return denyInboundFlow(stream, open, decision, on: link) }
        if callers[caller] == nil { callers[caller] = shared }
        let tag: InstanceAddressHashInput? = links.readValue(link) { $0.route.statement?.tag }
        let address: UInt32 = assignVIPToPeerInstance(tag: tag, workload: caller) ?? shared
        let client = caller == .gateway ? open.client : nil
        let source = client ?? Endpoint(IPAddress(v4: address), open.sourcePort)
        closeStaleUDPAssociation(source, open.port)
        var flow = Flow(
            direction: .inbound, workload: caller, port: open.port, source: source,
            destination: Endpoint(own, open.port.port), phase: .opening, link: link, stream: stream,
            permit: permit, since: now.monotonic)
        (flow.rule, flow.isMarkedOutside) = (decision.rule, open.client != nil)
        flow.id = flowID(of: stream, on: link)
        flows[id] = flow
        links.modifyValue(link) { $0.flows[stream] = id }
        startFlowAcceptTimeout(for: id, port: open.port)
        if let client { return effects.append(.deliverClient(id, client, open.port, permit)) }
        let local = Endpoint(
            IPAddress(v4: VirtualAddressTable.sourceAddressForLoopbackDelivery(from: address)),
            open.sourcePort)
        effects.append(.deliver(id, source: source, localSource: local, open.port, permit))
    }

    /// Closes the inbound UDP flow from `source` to `port` if the flow still uses a session that has been replaced. Called when
    /// the caller reuses the same source port on the new session.
    private mutating func closeStaleUDPAssociation(_ source: Endpoint, _ port: ServicePort) {
        guard port.protocol == .udp, links.values.contains(where: \.isRetired) else { return }
        let former = flows.first { _, flow in
            flow.direction == .inbound && flow.source == source && flow.port == port
                && flow.link.flatMap { links[$0]?.isRetired } == true
        }
        if let former { cutFlow(former.key, reason: .sessionLost, notifyPeer: true) }
    }

    private mutating func denyInboundFlow(
        _ stream: StreamID, _ open: FlowOpenRequest, _ decision: Decision, on link: LinkID
    ) {
        let reason = decision.isAllowed ? CloseReason.limit : decision.reason
        effects.append(.send(link, .reset(stream, reason)))
        // Tell the peer which ports it may currently call, because it may have opened the flow without waiting for that information.
        sendPortVerdicts(on: link)
    }

    mutating func acceptDeliveredInboundFlow(_ id: FlowHandle) {
        guard
            case (.opening, let link?, let stream?, let port)? = flows.readValue(
                id, { ($0.phase, $0.link, $0.stream, $0.port) })
        else { return }
        effects.append(.send(link, .accepted(stream)))
        markFlowOpen(id)
        reportLoad(on: link)
        markPortUp(port)
    }

    mutating func handleDeliveryFailure(_ id: FlowHandle, _ reason: CloseReason) {
        guard let flow = flows[id], flow.phase == .opening else { return }
        cutFlow(id, reason: reason, notifyPeer: true)
        guard reason == .workloadRefused, downPorts.insert(flow.port).inserted else { return }
        startingPorts[flow.port] = nil
        timers.set(.probe(flow.port), at: now.monotonic + Limits.probeInterval)
        sendPortVerdictsToAllCallers()
    }

    // MARK: Closed ports

    /// Whether the program refused the port, or hasn't opened it in time.
    package func isPortDown(_ port: ServicePort) -> Bool { downPorts.contains(port) }

    /// Probes each port that is down or still starting, provided that a caller has asked about that port.
    mutating func probeDownAndStartingPorts() {
        for port in downPorts.union(startingPorts.keys).sorted() { handleProbeTimer(port) }
    }

    mutating func handleProbeTimer(_ port: ServicePort) {
        let isStarting = startingPorts[port] != nil
        guard isStarting || downPorts.contains(port), !isStopping,
            links.values.contains(where: { $0.interest?.includesPort(port) == true })
        else { return }
        effects.append(.probe(port))
        timers.set(
            .probe(port),
            at: now.monotonic + (isStarting ? Limits.startingProbeInterval : Limits.probeInterval))
    }

    mutating func handleProbeResult(_ port: ServicePort, _ isUp: Bool) {
        if isUp { return markPortUp(port) }
        guard servedPorts.contains(port), !downPorts.contains(port) else { return }
        guard let since = startingPorts[port] else {
            startingPorts[port] = now.monotonic
            return sendPortVerdictsToAllCallers()
        }
        guard now.monotonic - since >= Limits.startTimeout else { return }
        startingPorts[port] = nil
        downPorts.insert(port)
        sendPortVerdictsToAllCallers()
    }

    private mutating func markPortUp(_ port: ServicePort) {
        guard !startingPorts.isEmpty || !downPorts.isEmpty else { return }
        let wasStarting = startingPorts.removeValue(forKey: port) != nil
        guard downPorts.remove(port) != nil || wasStarting else { return }
        timers.remove(.probe(port))
        sendPortVerdictsToAllCallers()
    }

    // MARK: Lifecycle

    private mutating func markFlowOpen(_ id: FlowHandle) {
        guard flows.readValue(id, { $0.phase }) == .opening else { return }
        flows.modifyValue(id) { $0.phase = .open }
        timers.remove(.wait(id))
        timers.set(.minute(id), at: now.monotonic + Limits.recordInterval)
        emitFlowRecord(.open, flow: id, reason: nil, isCounted: false)
    }

    mutating func emitPeriodicFlowRecord(_ id: FlowHandle) {
        guard let flow = flows[id] else { return }
        recordLatency(id, flow)
        emitFlowRecord(.minute, of: flow, reason: nil)
        timers.set(.minute(id), at: now.monotonic + Limits.recordInterval)
    }

    /// Handles the I/O layer's report that a flow has closed.
    mutating func handleFlowEnded(_ id: FlowHandle, _ reason: CloseReason) {
        guard let flow = flows[id] else {
            balancing.connections[id] = nil
            return
        }
        // If the peer hasn't accepted the flow yet, the core must reset the stream, because the I/O layer hasn't attached the
        // flow to it.
        if flow.isOffered, let link = flow.link, let stream = flow.stream {
            effects.append(.send(link, .reset(stream, reason)))
        }
        removeFlowAndEmitFinalRecord(id, flow, reason: reason)
    }

    /// Aborts a flow. Both workloads normally see a reset. Bytes that are already buffered may still be delivered if
    /// `reason.allowsDelivery` is true.
    mutating func cutFlow(_ id: FlowHandle, reason: CloseReason, notifyPeer: Bool) {
        guard let flow = flows[id] else { return cutBalancedConnection(id, reason) }
        flow.permit?.revoke()
        if reason.allowsDelivery {
            let subject: FlowAuthorizationContext? = reauthorizationContext(ofFlow: id)
            cutSubjects[id] = subject
        }
        if notifyPeer, let link = flow.link, let stream = flow.stream {
            effects.append(.send(link, .reset(stream, reason)))
        }
        removeFlowAndEmitFinalRecord(id, flow, reason: reason)
        effects.append(.cut(id, reason))
    }

    mutating func cutOutboundFlows(to name: PeerName, port: UInt16?) {
        let open = flowsAndBalancedConnections {
            $0.direction == .outbound && $0.workload == name && $0.port.port == port ?? $0.port.port
        }
        for id in open.keys.sorted() { cutFlow(id, reason: .policy, notifyPeer: true) }
    }

    private mutating func removeFlowAndEmitFinalRecord(_ id: FlowHandle, _ flow: Flow, reason: CloseReason) {
        switch flow.phase {
        case .open: emitFlowRecord(.close, of: flow, reason: reason)
        case .opening: emitFlowRecord(.refused, of: flow, reason: reason)
        case .waiting:
            emitFlowRecord(.refused, of: flow, reason: reason)
            callees[flow.workload]?.waiting.removeAll { $0 == id }
        }
        if flow.port == .channels { retrySubscriberAfterFlowClosed(id, reason: reason) }
        timers.remove(.wait(id))
        timers.remove(.answer(id))
        timers.remove(.minute(id))
        if flow.direction == .outbound { recordFlowEndInStatistics(id, flow, reason: reason) }
        if let connection = flow.route.connection {
            cutConnectionIfUpstreamUnauthorized(connection, closeReason: reason)
        }
        flow.permit?.revoke()
        flows[id] = nil
        if let link = flow.link, let stream = flow.stream {
            links.modifyValue(link) { $0.flows[stream] = nil }
        }
    }

    // MARK: Authorization

    func authorizeFlow(
        _ direction: FlowDirection, _ workload: PeerName, _ port: ServicePort, on link: LinkID
    ) -> Decision {
        guard let peer = links[link]?.peer, peer.workload == workload else {
            return .deny("no session", .sessionLost)
        }
        if port == .channels { return authorizeChannelFlow(direction, with: peer) }
        switch direction {
        case .inbound: return authorizer.authorizeInboundFlow(from: peer, port: port, at: now)
        case .outbound:
            guard let verdict = reportedPortVerdict(for: port, onSession: link) else {
                return .deny("callee doesn't list this port")
            }
            switch verdict.verdict {
            case .deny: return .deny("callee: \(verdict.rule)")
            case .down, .allow:
                return authorizer.authorizeOutboundFlow(
                    to: peer, port: port, isInspected: verdict.http != nil, at: now)
            }
        }
    }

    private func ingressRoute(of flow: Flow) -> ConnectionEntryPoint {
        ConnectionEntryPoint(of: configuration, to: flow.workload, by: flow.publication)
    }

    private func denialOfForwardedOutsideClient(_ flow: Flow, on link: LinkID) -> Decision? {
        guard let line = flow.publication, ingressRoute(of: flow) == .forwarder,
            let stated = reportedPortVerdict(for: flow.port, onSession: link),
            stated.verdict != .deny
        else { return nil }
        return authorizer.policyDenialOfOutsideClient(forwardedBy: line, to: stated, at: now)
    }

    /// Checks again whether each live flow is authorized. A flow that is still allowed has its permission confirmed. The other
    /// flows are closed, or retried on another instance if they are still holding back their data.
    mutating func reauthorizeFlows() {
        var decisions: [AuthorizationCacheKey: Decision] = [:]
        var losers: [(FlowHandle, CloseReason)] = []
        var rules: [FlowHandle: String] = [:]
        for (id, flow) in flows {
            guard let permit = flow.permit, let link = flow.link else { continue }
            let key = AuthorizationCacheKey(direction: flow.direction, port: flow.port, link: link)
            let shared = decisions[key] ?? authorizeFlow(flow.direction, flow.workload, flow.port, on: link)
            decisions[key] = shared
            let decision: Decision = denialOfForwardedOutsideClient(flow, on: link) ?? shared
            if decision.isAllowed {
                permit.revalidate()
                if decision.rule != flow.rule { rules[id] = decision.rule }
            } else {
                permit.revoke()
                losers.append((id, decision.reason))
            }
        }
        for (id, rule) in rules { flows[id]?.rule = rule }
        // Reserve three effects per cut flow (a record, a frame and the cut). With thousands of flows, growing the array would
        // double the cost.
        effects.reserveCapacity(effects.count + 3 * losers.count)
        for (id, reason) in losers.sorted(by: { $0.0 < $1.0 }) {
            if flows[id]?.isOffered == true {
                retryOnAnotherInstance(id, reason, notifyPeer: true)
            } else {
                cutFlow(id, reason: reason, notifyPeer: true)
            }
        }
        reauthorizeReplicas()
    }

    private struct AuthorizationCacheKey: Hashable {
        var direction: FlowDirection
        var port: ServicePort
        var link: LinkID
    }
}
