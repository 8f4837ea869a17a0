// Which of a callee's instances takes a flow.
//
// Theory of operation
//
//   A sidecar has a session with each instance of a callee, up to a limit, and each says for itself what it
//   allows. A port is open where one of them takes flows to it, whatever the others say: one may deny this
//   caller, serve other ports, be starting, or hang.
//
//   Where there are several, a flow is offered: the instance is asked, and gets no byte before it accepts.
//   One that refuses, is lost, or leaves it unanswered for `answerTimeout`, loses the flow to another, and
//   the workload sees nothing of it. No program ever gets the bytes of a flow that another got too.
//
//   Among the instances that would take it at once +Routes chooses, by shares of versions, nearness, latency and load.
//
//   The first query or flow after a callee is wanted waits for its instances: until one
//   takes what `calls` names, or all have spoken, or `instanceGrace` after the first has.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// How an instance would take a flow, the best first.
    enum Availability: Int, Comparable {
        case open
        /// The instance's program has yet to open the port.
        case starting
        case silent
        case down
        case denied

        static func < (left: Availability, right: Availability) -> Bool { left.rawValue < right.rawValue }
    }

    /// Nil where the instance hasn't said yet, or the two ends have never had one policy.
    func welcome(_ port: ServicePort, on id: LinkID) -> Availability? {
        guard let link = links[id], let peer = link.peer, peer.hasAgreed, let verdicts = link.verdicts
        else { return nil }
        guard let stated = verdicts.ports.first(where: { $0.port == port }),
            decide(.outbound, peer.workload, port, on: id).isAllowed
        else { return .denied }
        switch stated.verdict {
        case .deny: return .denied
        case .down: return .down
        case .allow:
            return link.hearing.isSilent || link.hearing.isMute
                ? .silent : stated.isStarting ? .starting : .open
        }
    }

    private func bestInstance(for flow: Flow) -> (link: LinkID, welcome: Availability)? {
        var best: (link: LinkID, welcome: Availability)?
        for id in sessions(of: flow.workload, in: flow.route.subset) where !flow.refusals.contains(id) {
            guard let welcome = welcome(flow.port, on: id) else { continue }
            if welcome == .open { return (id, welcome) }
            if best.map({ welcome < $0.welcome }) ?? true { best = (id, welcome) }
        }
        return best
    }

    /// An instance that takes nothing needn't keep another from being tried.
    func isUseless(_ id: LinkID) -> Bool {
        links[id]?.verdicts?.ports.contains { $0.verdict == .allow } == false
    }

    /// Whether an instance's verdicts are still outstanding.
    private func isExpecting(_ callee: Callee) -> Bool {
        callee.providers.values.contains { $0.link != nil }
            || callee.sessions.contains { links[$0]?.verdicts == nil || links[$0]?.peer?.hasAgreed != true }
    }

    /// A callee's ports, each with the best verdict among its instances.
    func ports(of name: WorkloadName, in subset: Subset? = nil) -> [Verdicts.Port] {
        let spoken = sessions(of: name, in: subset).compactMap { links[$0]?.verdicts?.ports }
        guard spoken.count > 1 else { return spoken.first ?? [] }
        var best: [ServicePort: Verdicts.Port] = [:]
        for stated in spoken.joined() {
            if let known = best[stated.port], known.rank <= stated.rank { continue }
            best[stated.port] = stated
        }
        return best.values.sorted { $0.port < $1.port }
    }

    func hasSpoken(_ name: WorkloadName) -> Bool {
        callees[name]?.sessions.contains { links[$0]?.verdicts != nil } == true
    }

    /// The progress of finding the callees whose ports only they can state.
    package enum CalleeDiscovery: Comparable { case complete, unannounced, meeting }

    package var acquaintance: CalleeDiscovery {
        // Instances that start together must not wait for each other.
        let unknown = callees.filter { name, callee in
            callee.interest == .anyPort && !callee.isSettled
                && (!isSibling(name) || !callee.providers.isEmpty)
        }.values
        if unknown.isEmpty { return .complete }
        return unknown.contains { !$0.providers.isEmpty } ? .meeting : .unannounced
    }

    /// Whether the callee stands for the other instances of a workload whose instances have addresses of their own.
    func isSibling(_ name: WorkloadName) -> Bool { statement != nil && name == configuration.workload }

    // MARK: Waiting for instances

    /// An instance has sent verdicts, or can't: what waits for the callee goes on, if nothing better is to come.
    mutating func settle(_ name: WorkloadName) {
        guard let callee = callees[name], hasSpoken(name) else { return }
        if !callee.isSettled {
            if !isExpecting(callee) || isContent(callee, name) {
                callees[name]?.isSettled = true
                timers.remove(.settling(name))
            } else if timers[.settling(name)] == nil {
                timers.set(.settling(name), at: now.monotonic + Limits.instanceGrace)
            }
        }
        if callees[name]?.isSettled == true, !isStarting(name) { answerQueries(about: name) }
        placeWaiting(for: name)
    }

    /// Whether the callee has opened none of its ports, and may be about to. A name query can wait for that.
    func isStarting(_ name: WorkloadName) -> Bool {
        guard let callee = callees[name], callee.interest == .anyPort, callee.listeners.isEmpty,
            !isSibling(name)
        else {
            return false
        }
        let allowed = ports(of: name).filter { $0.verdict == .allow }
        return !allowed.isEmpty && allowed.allSatisfy(\.isStarting)
    }

    mutating func settlingDue(_ name: WorkloadName) {
        guard hasSpoken(name) else { return }
        callees[name]?.isSettled = true
        if !isStarting(name) { answerQueries(about: name) }
        placeWaiting(for: name)
    }

    /// Whether all that `calls` names is open. Without ports there, only all instances together can tell.
    private func isContent(_ callee: Callee, _ name: WorkloadName) -> Bool {
        // Splitting flows among versions requires knowing all of them.
        guard case .ports(let numbers) = callee.interest, splits[name] == nil else { return false }
        let open = ports(of: name).filter { $0.verdict == .allow && !$0.isStarting }
        return numbers.allSatisfy { number in open.contains { $0.port.port == number } }
    }

    // MARK: Flows

    /// Gives each flow that waits to an instance, or lets it wait on.
    mutating func placeWaiting(for name: WorkloadName) {
        guard hasSpoken(name) else { return }
        let waiting = callees[name]?.waiting ?? []
        callees[name]?.waiting = []
        for flow in waiting where flows[flow]?.phase == .waiting { place(flow) }
    }

    mutating func place(_ id: FlowHandle) {
        guard let flow = flows[id], let callee = callees[flow.workload] else { return }
        let best = bestInstance(for: flow)
        let subset: Subset? = flow.route.subset
        let awaited =
            subset?.isVersion == false
            ? subset.flatMap { callee.routes.subsets[$0]?.awaited } : callee.awaited
        if awaited?.contains(flow.port) == true, awaitsSuccessor(flow, best?.welcome) {
            callees[flow.workload]?.waiting.append(id)
            return
        }
        let isComplete = callee.isSettled || !isExpecting(callee)
        if let best, isComplete || (best.welcome == .open && splits[flow.workload] == nil) {
            let hasChoice = best.welcome == .open && callee.sessions.count > 1 && subset?.isInstance != true
            return start(id, on: hasChoice ? choose(for: id) ?? best.link : best.link)
        }
        if best == nil, let refusal = flow.refusal, !isExpecting(callee),
            !callee.sessions.isEmpty || callee.providers.isEmpty
        {
            return cut(id, refusal, tellPeer: false)
        }
        if subset == .ownHost, callee.isSettled, !isRun(.ownHost, of: flow.workload) {
            return cut(id, .unreachable, tellPeer: false)
        }
        callees[flow.workload]?.waiting.append(id)
    }

    /// Whether a flow that begins now may have to go elsewhere.
    func hasOtherInstances(_ name: WorkloadName) -> Bool {
        guard let callee = callees[name] else { return false }
        return callee.sessions.count > 1 || callee.providers.count > 1
    }

    /// The instance that was asked doesn't take the flow. None of its bytes have left.
    mutating func move(_ id: FlowHandle, _ reason: CloseReason, tellPeer: Bool) {
        guard let flow = flows[id], flow.isOffered, let link = flow.link else { return }
        leave(id, reason)
        flow.permit?.revoke()
        if let stream = flow.stream {
            if tellPeer { effects.append(.send(link, .reset(stream, reason))) }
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
        place(id)
    }

    /// A flow wasn't answered in time: it goes to an instance that seems better, if there is one.
    mutating func answerOverdue(_ id: FlowHandle) {
        guard let flow = flows[id], let link = flow.link else { return }
        if welcome(flow.port, on: link) == .open {
            links[link]?.hearing.isSilent = true
            if hasOtherInstances(flow.workload) {
                log(.info, "an instance of \(flow.workload) is not responding; preferring other instances")
            }
        }
        // Bytes already sent to one instance can't go to another.
        guard flow.isOffered else { return }
        var elsewhere = flow
        elsewhere.refusals.insert(link)
        if let best = bestInstance(for: elsewhere), best.welcome <= welcome(flow.port, on: link) ?? .denied {
            return move(id, .unreachable, tellPeer: true)
        }
        timers.set(.answer(id), at: now.monotonic + Limits.answerTimeout)
    }

    mutating func offerFailed(_ id: FlowHandle, _ link: LinkID, _ reason: CloseReason) {
        if flows[id]?.link == link { move(id, reason, tellPeer: false) }
    }
}

extension Verdicts.Port {
    /// Callers get the verdict of the lowest rank.
    fileprivate var rank: Int {
        switch verdict {
        case .allow: isStarting ? 1 : 0
        case .down: 2
        case .deny: 3
        }
    }
}
