// The replacement of an instance, from its own side and from its callers'.
//
// Theory of operation
//
//   The instance says of each port in VERDICTS that it is down and starting, which means "back in a moment". Earlier releases
//   read that as down. It stays announced, so that new callers hear the same, and it takes the flows that still come.
//
//   Its callers give their flows to other instances. Where none has the port open, the listener stays and flows wait, until an
//   instance opens the port or `flowWait` has passed since the old one ended.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    // MARK: As callee

    mutating func beginLeaving() {
        isLeaving = true
        sendAllVerdicts()
    }

    /// The sessions whose peers call this workload.
    package var callerLinks: [LinkID] { links.filter { $0.value.interest != nil }.keys.sorted() }

    /// Whether a connection came so recently that the program may not have accepted or answered it yet.
    package func hasYoungFlow(at now: MonotonicTime) -> Bool {
        flows.values.contains {
            SidecarCore.isCallerConnection($0) && now - $0.since < Limits.youngFlowDuration
        }
    }

    package var hasCallerConnection: Bool { flows.values.contains(where: SidecarCore.isCallerConnection) }

    private static func isCallerConnection(_ flow: Flow) -> Bool {
        flow.direction == .inbound && flow.port.protocol == .tcp && flow.port != .channels
    }

    /// Whether its readiness check keeps callers away.
    package var isUnready: Bool { isWithheld }

    // MARK: As caller

    /// An instance of the callee has sent verdicts, or is gone.
    mutating func reviewAwaited(of name: WorkloadName) {
        guard let callee = callees[name] else { return }
        let stated = callee.sessions.flatMap { links[$0]?.verdicts?.ports ?? [] }
        let left = stated.filter { $0.verdict == .down && $0.isStarting }.map(\.port)
        guard !left.isEmpty || !callee.awaited.isEmpty else { return }
        let open = stated.filter { $0.verdict == .allow && !$0.isStarting }.map(\.port)
        let awaited = callee.awaited.subtracting(open).union(left)
        callees[name]?.awaited = awaited
        if awaited.isEmpty || !left.isEmpty {
            timers.remove(.successor(name))
        } else if timers[.successor(name)] == nil {
            timers.set(.successor(name), at: now.monotonic + Limits.flowWait)
        }
    }

    /// Whether a flow to an awaited port keeps waiting, given the best availability among the instances.
    func awaitsSuccessor(_ flow: Flow, _ welcome: Availability?) -> Bool {
        switch welcome {
        case nil, .starting?, .down?: true
        case .open?, .silent?: false
        // An instance whose ports are discovered names none that its program has yet to open.
        case .denied?: !ports(of: flow.workload).contains { $0.port == flow.port }
        }
    }

    mutating func successorDue(_ name: WorkloadName) {
        callees[name]?.awaited = []
        refreshListeners(of: name)
        placeWaiting(for: name)
    }
}

extension Limits {
    /// Within `leavingDuration`, a leaving instance also waits for connections that are younger than this.
    static let youngFlowDuration = MonotonicTime.Duration.milliseconds(500)
}
