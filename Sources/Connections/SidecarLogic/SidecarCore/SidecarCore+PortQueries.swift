// Port queries: asking a callee for its open ports when the workload's connection attempt or datagram finds no listener.
//
// Theory of operation
//
//   A callee's verdicts (per-port access decisions) may be stale: its program may have just opened a port and advertised it over
//   an existing connection. So the I/O layer pauses the attempt while each of the callee's instances is queried for its current
//   ports:
//
//     dialHeld ──▶ numbered CALLS to each ──▶ matching VERDICTS from each ──▶ listeners ──▶ releaseDial
//
//   Only one query per callee is in flight. Later attempts wait for the next query, because an instance may already have scanned
//   its ports for the current query. Sidecars of earlier releases reply twice, before and after their port scan, and omit the
//   query's number.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The connection attempts and datagrams to one callee that are paused until a port query finishes.
    struct PausedConnectionAttempts {
        struct PausedAttempt {
            var id: HeldConnectionAttemptID
            var address: UInt32
            var port: ServicePort
        }

        /// The paused connection attempts that wait for the replies to the current query for the called workload's open ports.
        var asked: [PausedAttempt] = []
        /// The connection attempts that were paused after the current query for open ports was sent. These attempts wait for the
        /// next query.
        var next: [PausedAttempt] = []
        /// The sessions to the callee's instances that haven't replied to the port query yet.
        var awaited: Set<LinkID> = []
        var question: UInt64 = 0
    }

    mutating func handlePausedConnectionAttempt(_ id: HeldConnectionAttemptID, _ dial: RefusedConnection) {
        let port = ServicePort(dial.destination.port, dial.flowProtocol)
        guard !isStopping, let address = addresses?.ipv4Address(for: dial.destination.address) else {
            return effects.append(.releaseDial(id))
        }
        if pauseDialUntilInstanceConnects(id, at: address) { return }
        guard let name = addresses?.peer(at: address), let callee = callees[name],
            callee.interest.includesPort(port)
        else { return effects.append(.releaseDial(id)) }
        if !callee.isWanted { subscribeAndConnectToCallee(name) }
        guard
            !calleeSessionIDs(of: name, in: instanceSubset(forAddress: address)).isEmpty
                || lookupDeadline(ofCallee: name) != nil,
            !hasListener(port, of: callee, at: address),
            callee.held.asked.count + callee.held.next.count < Limits.heldDialsMaximum
        else { return effects.append(.releaseDial(id)) }
        callees[name]?.held.next.append(
            PausedConnectionAttempts.PausedAttempt(id: id, address: address, port: port))
        if callee.held.asked.isEmpty { startPortQuery(forCallee: name) }
    }

    /// Returns the time until which connection attempts wait for a first session with a callee, or nil if they don't wait. The
    /// limit is that of a DNS answer, because a program that has saved the callee's address sends no DNS query.
    private func lookupDeadline(ofCallee name: PeerName) -> MonotonicTime? {
        guard let callee = callees[name], callee.sessions.isEmpty, let start = callee.lookupStart,
            now.monotonic < start + Limits.queryHold
        else { return nil }
        return start + Limits.queryHold
    }

    /// Returns whether this sidecar listens on `port` at `address`, a virtual IP of the called workload.
    private func hasListener(_ port: ServicePort, of callee: CalleeState, at address: UInt32) -> Bool {
        if callee.address == address { return callee.listeners.contains(port) }
        return callee.routes.subsets.values.contains { $0.address == address && $0.listeners.contains(port) }
    }

    private mutating func startPortQuery(forCallee name: PeerName) {
        guard let callee = callees[name], !callee.held.next.isEmpty else { return }
        lastPortQuery += 1
        callees[name]?.held = PausedConnectionAttempts(
            asked: callee.held.next, awaited: Set(callee.sessions), question: lastPortQuery)
        for link in callee.sessions {
            sendPortQuery(on: link, calledPorts: callee.interest, queryNumber: lastPortQuery)
        }
        let deadline: MonotonicTime? =
            callee.sessions.isEmpty ? lookupDeadline(ofCallee: name) : now.monotonic + Limits.portQueryTimeout
        guard let deadline else { return finishPortQuery(forCallee: name) }
        timers.set(.question(name), at: deadline)
    }

    /// Tells a newly connected instance which ports this workload wants to call (a CALLS frame). If a query for open ports is
    /// pending, the instance is asked that query too.
    mutating func sendCalledPorts(onNewSession id: LinkID, toCallee name: PeerName) {
        guard let callee = callees[name] else { return }
        guard !callee.held.asked.isEmpty else { return effects.append(.send(id, .calls(callee.interest))) }
        callees[name]?.held.awaited.formIntersection(callee.sessions)
        callees[name]?.held.awaited.insert(id)
        sendPortQuery(on: id, calledPorts: callee.interest, queryNumber: callee.held.question)
    }

    /// Asks an instance of the called workload for its current ports.
    ///
    /// A sidecar of release 0.1.0 closes the session if it receives a query with a number. So such a sidecar gets a plain CALLS
    /// frame (the list of wanted ports) instead. A peer counts as release 0.1.0 if it hasn't reported its trust bundle.
    ///
    /// - Parameter question: the query's number, or 0 if any reply is sufficient.
    mutating func sendPortQuery(
        on id: LinkID, calledPorts interest: CallerDeclaredPorts, queryNumber question: UInt64
    ) {
        let isEarly = links[id]?.peerBundle == nil
        effects.append(.send(id, isEarly ? .calls(interest) : .ask(interest, question)))
    }

    /// Handles an instance's reply to the pending query for its open ports. Before calling this, update this sidecar's listeners
    /// to match the ports in the reply.
    mutating func handlePortQueryReply(
        queryNumber question: UInt64?, from id: LinkID, callee name: PeerName
    ) {
        guard let callee = callees[name], !callee.held.asked.isEmpty else { return }
        resumeAttemptsWithListener(forCallee: name)
        guard callee.held.awaited.contains(id) else { return }
        if question == callee.held.question {
            stopAwaitingPortQueryReply(from: id, callee: name)
        } else if question == nil, links[id]?.supportsPortQueries == false {
            let due = now.monotonic + Limits.secondAnswerDuration
            timers.set(.question(name), at: min(timers[.question(name)] ?? due, due))
        }
    }

    /// Stops waiting for an instance that has replied or disconnected.
    mutating func stopAwaitingPortQueryReply(from id: LinkID, callee name: PeerName) {
        guard callees[name]?.held.awaited.remove(id) != nil, callees[name]?.held.awaited.isEmpty == true
        else {
            return
        }
        finishPortQuery(forCallee: name)
    }

    /// Resumes the current query's paused connection attempts whose destination port now has a listener.
    private mutating func resumeAttemptsWithListener(forCallee name: PeerName) {
        guard let callee = callees[name] else { return }
        let heard: [HeldConnectionAttemptID] = callee.held.asked.filter {
            hasListener($0.port, of: callee, at: $0.address)
        }
        .map(\.id)
        for id in heard { effects.append(.releaseDial(id)) }
        let released = Set(heard)
        callees[name]?.held.asked.removeAll { released.contains($0.id) }
        if callees[name]?.held.asked.isEmpty == true { finishPortQuery(forCallee: name) }
    }

    /// Resumes the connection attempts that waited for the current query for open ports, and starts the next query. Called once
    /// all instances have replied or timed out, or no attempt is left waiting.
    mutating func finishPortQuery(forCallee name: PeerName) {
        timers.remove(.question(name))
        for dial in callees[name]?.held.asked ?? [] { effects.append(.releaseDial(dial.id)) }
        callees[name]?.held.asked = []
        startPortQuery(forCallee: name)
    }

    /// Resumes all paused connection attempts to a callee that was removed from the config's `calls`.
    mutating func resumeAllPausedAttempts(to callee: CalleeState) {
        for dial in callee.held.asked + callee.held.next { effects.append(.releaseDial(dial.id)) }
    }
}

extension CallerDeclaredPorts {
    func includesPort(_ port: ServicePort) -> Bool {
        switch self {
        case .anyPort: true
        case .ports(let ports): ports.contains(port.port)
        }
    }
}

extension Limits {
    /// The maximum number of paused connection attempts in a sidecar, and so also per callee.
    package static let heldDialsMaximum = 1_024
    /// How long connection attempts stay paused if the callee doesn't answer a port query. Equals the time that a program may
    /// take to open its first port.
    static let portQueryTimeout = startTimeout
    /// A sidecar of an earlier release replies twice to a query for its open ports: before and after scanning them. This is how
    /// long to wait for the second reply.
    static let secondAnswerDuration = MonotonicTime.Duration.milliseconds(20)
}
