// Selection of the callee instance for a flow.
//
// Theory of operation
//
//   A sidecar has a session with each instance of a callee, up to a limit, and each instance sends its own verdicts. A port is
//   open if any instance accepts flows on it; others may deny this caller, serve other ports, be starting, or hang.
//
//   With several instances, a flow is offered: no data is sent until the instance accepts. If the instance refuses, disconnects
//   or doesn't respond within `answerTimeout`, the flow is transparently retried on another. A flow's data never reaches two
//   programs.
//
//   +Routes chooses among the available instances by traffic split, locality, latency and load.
//
//   The first query or flow to a callee waits until the ports in `calls` are open, all instances have sent verdicts, or
//   `instanceGrace` has passed since the first verdicts. Without a traffic split, a flow starts as soon as an instance has the
//   flow's port open.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// An instance's ability to accept a flow, from best to worst.
    enum PortAvailability: Int, Comparable {
        case open
        /// The program in the called instance hasn't opened the port yet.
        case starting
        case silent
        case down
        case denied

        static func < (left: PortAvailability, right: PortAvailability) -> Bool {
            left.rawValue < right.rawValue
        }
    }

    func reportedPortVerdict(for port: ServicePort, onSession id: LinkID) -> PortAccessDecisions.Port? {
        links[id]?.verdicts?.ports.first { $0.port == port }
    }

    /// Returns whether the called instance on session `id` can accept a flow to `port`. Returns nil if the instance hasn't yet
    /// said which ports it allows, or if the two sidecars have never agreed on a policy.
    func instanceAvailability(forPort port: ServicePort, onSession id: LinkID) -> PortAvailability? {
        guard let link = links[id], let peer = link.peer, peer.hasAgreed, link.verdicts != nil
        else { return nil }
        guard let stated = reportedPortVerdict(for: port, onSession: id),
            authorizeFlow(.outbound, peer.workload, port, on: id).isAllowed
        else { return .denied }
        switch stated.verdict {
        case .deny: return .denied
        case .down: return .down
        case .allow:
            return link.liveness.hasUnansweredFlow || link.liveness.isUnresponsive
                ? .silent : stated.isStarting ? .starting : .open
        }
    }

    private func bestInstance(for flow: Flow) -> (link: LinkID, availability: PortAvailability)? {
        var best: (link: LinkID, availability: PortAvailability)?
        for id in calleeSessionIDs(of: flow.workload, in: flow.route.subset) where !flow.refusals.contains(id)
        {
            guard let availability = instanceAvailability(forPort: flow.port, onSession: id) else { continue }
            if availability == .open { return (id, availability) }
            if best.map({ availability < $0.availability }) ?? true { best = (id, availability) }
        }
        return best
    }

    /// Returns whether the called instance has reported that it allows no port. A session with such an instance doesn't count
    /// toward the session limit.
    func instanceAllowsNoPorts(onSession id: LinkID) -> Bool {
        links[id]?.verdicts?.ports.contains { $0.verdict == .allow } == false
    }

    /// Whether any instance of the callee is still being dialled, has yet to send its verdicts (which ports it allows), or has
    /// yet to agree on the policy.
    private func isAwaitingPortVerdicts(from callee: CalleeState) -> Bool {
        callee.providers.values.contains { $0.link != nil }
            || callee.sessions.contains { links[$0]?.verdicts == nil || links[$0]?.peer?.hasAgreed != true }
    }

    /// Returns a callee's ports, each with the most permissive verdict (allow, down or deny) that any of its instances has sent.
    func mostPermissivePortVerdicts(of name: PeerName, in subset: InstanceSubset? = nil)
        -> [PortAccessDecisions.Port]
    {
        let spoken = calleeSessionIDs(of: name, in: subset).compactMap { links[$0]?.verdicts?.ports }
        guard spoken.count > 1 else { return spoken.first ?? [] }
        var best: [ServicePort: PortAccessDecisions.Port] = [:]
        for stated in spoken.joined() {
            if let known = best[stated.port], known.rank <= stated.rank { continue }
            best[stated.port] = stated
        }
        return best.values.sorted { $0.port < $1.port }
    }

    func hasPortVerdictsFromAnyInstance(of name: PeerName) -> Bool {
        callees[name]?.sessions.contains { links[$0]?.verdicts != nil } == true
    }

    /// How far this sidecar has got in finding a set of peers, such as the workloads that `calls` lists without ports.
    /// `complete`: finished. `unannounced`: no instance has announced itself yet. `meeting`: connecting to an announced instance.
    package enum PeerDiscoveryProgress: Comparable { case complete, unannounced, meeting }

    package var calleeDiscovery: PeerDiscoveryProgress {
        guard !isAwaitingPoolNames else { return .meeting }
        // If this workload calls itself, don't wait for its other instances until one of them has announced itself. Otherwise
        // instances that start together would wait for each other.
        let unknown = callees.filter { name, callee in
            callee.interest == .anyPort && !callee.isSettled
                && (!isOwnWorkloadWithInstanceAddresses(name) || !callee.providers.isEmpty)
        }.values
        if unknown.isEmpty { return .complete }
        return unknown.contains { !$0.providers.isEmpty } ? .meeting : .unannounced
    }

    /// Returns whether `name` is this sidecar's own workload, and each of its instances has its own address. In that case, a call
    /// to `name` goes to the other instances.
    func isOwnWorkloadWithInstanceAddresses(_ name: PeerName) -> Bool {
        statement != nil && name == configuration.workload
    }

    // MARK: Waiting for instances

    /// Resumes the DNS queries and flows that wait for the called workload `name`. A query or flow keeps waiting while a better
    /// instance of that workload may still respond.
    mutating func resumeDNSQueriesAndFlows(waitingFor name: PeerName) {
        guard let callee = callees[name], hasPortVerdictsFromAnyInstance(of: name) else { return }
        if !callee.isSettled {
            if !isAwaitingPortVerdicts(from: callee) || areAllConfiguredPortsOpen(on: callee, named: name) {
                callees[name]?.isSettled = true
                timers.remove(.discoveryGrace(name))
            } else if timers[.discoveryGrace(name)] == nil {
                timers.set(.discoveryGrace(name), at: now.monotonic + Limits.instanceGrace)
            }
        }
        if callees[name]?.isSettled == true, !isCalleeStarting(name) { answerPendingNameQueries(about: name) }
        routeWaitingFlows(for: name)
    }

    /// Returns whether the called workload has no open port yet, and its program is still starting on every port that it allows.
    /// DNS queries for that workload can be delayed until a port opens. Always false if `calls` names only specific ports.
    func isCalleeStarting(_ name: PeerName) -> Bool {
        guard let callee = callees[name], callee.interest == .anyPort, callee.listeners.isEmpty,
            !isOwnWorkloadWithInstanceAddresses(name)
        else {
            return false
        }
        let allowed = mostPermissivePortVerdicts(of: name).filter { $0.verdict == .allow }
        return !allowed.isEmpty && allowed.allSatisfy(\.isStarting)
    }

    mutating func handleDiscoveryTimeout(_ name: PeerName) {
        guard hasPortVerdictsFromAnyInstance(of: name) else { return }
        callees[name]?.isSettled = true
        if !isCalleeStarting(name) { answerPendingNameQueries(about: name) }
        routeWaitingFlows(for: name)
    }

    /// Returns whether the called workload has opened all the ports that the config's `calls` lists for it. False if `calls`
    /// lists no ports, because any instance may then still report another port.
    private func areAllConfiguredPortsOpen(on callee: CalleeState, named name: PeerName) -> Bool {
        // Return false if the policy splits traffic between versions of the called workload, because splitting requires knowing
        // all of those versions.
        guard case .ports(let numbers) = callee.interest, splits[name] == nil else { return false }
        let open = mostPermissivePortVerdicts(of: name).filter { $0.verdict == .allow && !$0.isStarting }
        return numbers.allSatisfy { number in open.contains { $0.port.port == number } }
    }

    // MARK: Flows

    /// Tries again to route each flow that is waiting for the callee `name`.
    mutating func routeWaitingFlows(for name: PeerName) {
        guard hasPortVerdictsFromAnyInstance(of: name) else { return }
        let waiting = callees[name]?.waiting ?? []
        callees[name]?.waiting = []
        for flow in waiting where flows[flow]?.phase == .waiting { assignFlowToInstance(flow) }
    }

    mutating func assignFlowToInstance(_ id: FlowHandle) {
        guard let flow = flows[id], let callee = callees[flow.workload] else { return }
        let best = bestInstance(for: flow)
        let subset: InstanceSubset? = flow.route.subset
        if isPortBeingReplaced(flow, of: callee),
            shouldFlowWaitForReplacement(flow, bestAvailability: best?.availability)
        {
            callees[flow.workload]?.waiting.append(id)
            return
        }
        let isComplete = callee.isSettled || !isAwaitingPortVerdicts(from: callee)
        if let best, isComplete || (best.availability == .open && splits[flow.workload] == nil) {
            if divertFlowToHTTPBalancer(id, flow, on: best.link) { return }
            let hasChoice =
                best.availability == .open && callee.sessions.count > 1 && subset?.isInstance != true
            return startOutboundFlow(
                id, flow, on: hasChoice ? chooseInstance(for: id) ?? best.link : best.link)
        }
        if best == nil, let refusal = flow.refusal, !isAwaitingPortVerdicts(from: callee),
            !callee.sessions.isEmpty || callee.providers.isEmpty
        {
            return cutFlow(id, reason: refusal, notifyPeer: false)
        }
        if isOfUnlinkedPool(flow.workload) { return cutFlow(id, reason: .untrusted, notifyPeer: false) }
        if subset == .ownHost, callee.isSettled, !hasInstance(in: .ownHost, of: flow.workload) {
            return cutFlow(id, reason: .unreachable, notifyPeer: false)
        }
        callees[flow.workload]?.waiting.append(id)
    }

    /// Whether the callee has several instances, so that a new flow could be retried on another.
    func hasMultipleInstances(_ name: PeerName) -> Bool {
        guard let callee = callees[name] else { return false }
        return callee.sessions.count > 1 || callee.providers.count > 1
    }

    /// Retries a flow on another instance of the called workload. Does nothing unless the flow is still holding its data back
    /// until an instance accepts it.
    mutating func retryOnAnotherInstance(_ id: FlowHandle, _ reason: CloseReason, notifyPeer: Bool) {
        guard let flow = flows[id], flow.isOffered, let link = flow.link else { return }
        recordFlowEndInStatistics(id, flow, reason: reason)
        flow.permit?.revoke()
        if let stream = flow.stream {
            if notifyPeer { effects.append(.send(link, .reset(stream, reason))) }
            links[link]?.flows[stream] = nil
        }
        timers.remove(.answer(id))
        flows[id]?.permit = nil
        flows[id]?.stream = nil
        flows[id]?.id = nil
        flows[id]?.link = nil
        flows[id]?.isOffered = false
        flows[id]?.phase = .waiting
        flows[id]?.refusals.insert(link)
        flows[id]?.refusal = reason
        assignFlowToInstance(id)
    }

    /// Handles a flow that the called instance didn't accept in time. If the flow has sent no data, it moves to another instance
    /// that is at least as available, if there is one.
    mutating func handleAcceptTimeout(_ id: FlowHandle) {
        guard let flow = flows[id], let link = flow.link else { return }
        if instanceAvailability(forPort: flow.port, onSession: link) == .open {
            links[link]?.liveness.hasUnansweredFlow = true
            if hasMultipleInstances(flow.workload) {
                log(.info, "an instance of \(flow.workload) is not responding; preferring other instances")
            }
        }
        // A flow can move only while it is holding its data back, because bytes already sent to one instance can't be redirected
        // to another.
        guard flow.isOffered else { return }
        var elsewhere = flow
        elsewhere.refusals.insert(link)
        if let best = bestInstance(for: elsewhere),
            best.availability <= instanceAvailability(forPort: flow.port, onSession: link) ?? .denied
        {
            return retryOnAnotherInstance(id, .unreachable, notifyPeer: true)
        }
        timers.set(.answer(id), at: now.monotonic + Limits.answerTimeout)
    }

    mutating func retryFlowAfterFailedOffer(_ id: FlowHandle, onSession link: LinkID, reason: CloseReason) {
        if flows[id]?.link == link { retryOnAnotherInstance(id, reason, notifyPeer: false) }
    }
}

extension PortAccessDecisions.Port {
    /// The sort order of an instance's decision about a port, most permissive first. When instances disagree about a port, the
    /// caller uses the decision with the lowest rank.
    fileprivate var rank: Int {
        switch verdict {
        case .allow: isStarting ? 1 : 0
        case .down: 2
        case .deny: 3
        }
    }
}
