// Connections and datagrams of the workload that find no listener.
//
// Theory of operation
//
//   What is known of a callee's ports may be old by then: its program may have opened one a moment ago, and said so by a
//   connection that is open. So the shell holds what finds no listener, and each instance is asked where its program
//   listens at that moment:
//
//       dialHeld ──▶ CALLS with a number, to each ──▶ VERDICTS with that number, of each ──▶ listeners ──▶ releaseDial
//
//   One question is under way at a time. What comes meanwhile waits for the next one, since an instance may have looked
//   already. Earlier releases look as well, and answer twice, without the number: first with what they knew.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The connections and datagrams that the shell holds for one callee.
    struct HeldDials {
        struct Dial {
            var id: HeldDialID
            var address: UInt32
            var port: ServicePort
        }

        /// The dials that the question under way is for.
        var asked: [Dial] = []
        /// The dials that came later.
        var next: [Dial] = []
        /// Sessions whose answer is awaited.
        var awaited: Set<LinkID> = []
        var question: UInt64 = 0
    }

    mutating func held(_ id: HeldDialID, _ dial: RefusedDial) {
        let port = ServicePort(dial.destination.port, dial.flowProtocol)
        guard !isStopping, let address = addresses?.v4(of: dial.destination.address) else {
            return effects.append(.releaseDial(id))
        }
        if holdForInstance(id, at: address) { return }
        guard let name = addresses?.workload(at: address), let callee = callees[name],
            callee.interest.covers(port), !sessions(of: name, in: subset(at: address)).isEmpty,
            !isHeard(port, of: callee, at: address),
            callee.held.asked.count + callee.held.next.count < Limits.heldDialsMaximum
        else { return effects.append(.releaseDial(id)) }
        callees[name]?.held.next.append(HeldDials.Dial(id: id, address: address, port: port))
        if callee.held.asked.isEmpty { askWhereItListens(name) }
    }

    /// Whether there is a listener by now.
    private func isHeard(_ port: ServicePort, of callee: Callee, at address: UInt32) -> Bool {
        if callee.address == address { return callee.listeners.contains(port) }
        return callee.routes.subsets.values.contains { $0.address == address && $0.listeners.contains(port) }
    }

    private mutating func askWhereItListens(_ name: WorkloadName) {
        guard let callee = callees[name], !callee.held.next.isEmpty else { return }
        lastQuestion += 1
        callees[name]?.held = HeldDials(
            asked: callee.held.next, awaited: Set(callee.sessions), question: lastQuestion)
        for link in callee.sessions { ask(link, callee.interest, lastQuestion) }
        timers.set(.question(name), at: now.monotonic + Limits.questionDuration)
        if callee.sessions.isEmpty { questionDue(name) }
    }

    /// A session that takes another's place, or came later, is asked too.
    mutating func introduce(_ id: LinkID, to name: WorkloadName) {
        guard let callee = callees[name] else { return }
        guard !callee.held.asked.isEmpty else { return effects.append(.send(id, .calls(callee.interest))) }
        callees[name]?.held.awaited.formIntersection(callee.sessions)
        callees[name]?.held.awaited.insert(id)
        ask(id, callee.interest, callee.held.question)
    }

    /// A session of release 0.1.0, which never states its bundle, would end at a number.
    ///
    /// - Parameter question: 0 where any reply will do.
    mutating func ask(_ id: LinkID, _ interest: CallInterest, _ question: UInt64) {
        let isEarly = links[id]?.peerBundle == nil
        effects.append(.send(id, isEarly ? .calls(interest) : .ask(interest, question)))
    }

    /// The callee has sent verdicts, and the listeners match them.
    mutating func answered(_ question: UInt64?, by id: LinkID, _ name: WorkloadName) {
        guard let callee = callees[name], !callee.held.asked.isEmpty else { return }
        releaseHeard(name)
        guard callee.held.awaited.contains(id) else { return }
        if question == callee.held.question {
            noAnswerComes(from: id, name)
        } else if question == nil, links[id]?.answersQuestions == false {
            let due = now.monotonic + Limits.secondAnswerDuration
            timers.set(.question(name), at: min(timers[.question(name)] ?? due, due))
        }
    }

    /// The instance has answered, or is gone.
    mutating func noAnswerComes(from id: LinkID, _ name: WorkloadName) {
        guard callees[name]?.held.awaited.remove(id) != nil, callees[name]?.held.awaited.isEmpty == true
        else {
            return
        }
        questionDue(name)
    }

    /// Releases the held dials whose port has a listener.
    private mutating func releaseHeard(_ name: WorkloadName) {
        guard let callee = callees[name] else { return }
        let heard: [HeldDialID] = callee.held.asked.filter { isHeard($0.port, of: callee, at: $0.address) }
            .map(\.id)
        for id in heard { effects.append(.releaseDial(id)) }
        let released = Set(heard)
        callees[name]?.held.asked.removeAll { released.contains($0.id) }
        if callees[name]?.held.asked.isEmpty == true { questionDue(name) }
    }

    /// All instances have answered, or timed out.
    mutating func questionDue(_ name: WorkloadName) {
        timers.remove(.question(name))
        for dial in callees[name]?.held.asked ?? [] { effects.append(.releaseDial(dial.id)) }
        callees[name]?.held.asked = []
        askWhereItListens(name)
    }

    /// The callee is called no more.
    mutating func releaseDials(to callee: Callee) {
        for dial in callee.held.asked + callee.held.next { effects.append(.releaseDial(dial.id)) }
    }
}

extension CallInterest {
    func covers(_ port: ServicePort) -> Bool {
        switch self {
        case .anyPort: true
        case .ports(let ports): ports.contains(port.port)
        }
    }
}

extension Limits {
    /// Connections that wait for one callee's verdicts on its ports.
    package static let heldDialsMaximum = 1_024
    /// How long they wait for a callee that says nothing: as long as a program may take to open its first port.
    static let questionDuration = startTimeout
    /// The time that an earlier release is given to look, after it has said what it knew.
    static let secondAnswerDuration = MonotonicTime.Duration.milliseconds(20)
}
