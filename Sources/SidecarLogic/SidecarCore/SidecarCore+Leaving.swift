// The replacement of an instance, from its own side and from its callers'.
//
// Theory of operation
//
//   The instance says of each port in VERDICTS that it is down and starting, which means "back in a moment". Earlier releases
//   read that as down. It stays announced, so that new callers hear the same, and it takes the flows that still come.
//
//   Its callers give their flows to other instances. Where none has the port open, the listener stays and flows wait, until an
//   instance opens the port or `flowWait` has passed since the old one ended. The address of a single instance, and a port for
//   the own host, wait in the same way for the successor that they lead to.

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
        let awaited: Set<ServicePort> = reviewed(callee.awaited, of: name, in: nil)
        callees[name]?.awaited = awaited
        for (subset, route) in callee.routes.subsets.sorted(by: { $0.key < $1.key }) where !subset.isVersion {
            let awaited: Set<ServicePort> = reviewed(route.awaited, of: name, in: subset)
            callees[name]?.routes.subsets[subset]?.awaited = awaited
        }
    }

    private mutating func reviewed(_ before: Set<ServicePort>, of name: WorkloadName, in subset: Subset?)
        -> Set<ServicePort>
    {
        let stated = sessions(of: name, in: subset).flatMap { links[$0]?.verdicts?.ports ?? [] }
        let left = stated.filter { $0.verdict == .down && $0.isStarting }.map(\.port)
        guard !left.isEmpty || !before.isEmpty else { return before }
        let open = stated.filter { $0.verdict == .allow && !$0.isStarting }.map(\.port)
        let awaited = before.subtracting(open).union(left)
        if awaited.isEmpty || !left.isEmpty {
            timers.remove(.successor(name, subset))
        } else if timers[.successor(name, subset)] == nil {
            timers.set(.successor(name, subset), at: now.monotonic + Limits.flowWait)
        }
        return awaited
    }

    /// Whether a flow to an awaited port keeps waiting, given the best availability among the instances.
    func awaitsSuccessor(_ flow: Flow, _ welcome: Availability?) -> Bool {
        switch welcome {
        case nil, .starting?, .down?: true
        case .open?, .silent?: false
        // An instance whose ports are discovered names none that its program has yet to open.
        case .denied?: !ports(of: flow.workload, in: flow.route.subset).contains { $0.port == flow.port }
        }
    }

    mutating func successorDue(_ name: WorkloadName, _ subset: Subset?) {
        if let subset {
            callees[name]?.routes.subsets[subset]?.awaited = []
        } else {
            callees[name]?.awaited = []
        }
        refreshListeners(of: name)
        placeWaiting(for: name)
    }
}

extension Limits {
    /// Within `leavingDuration`, a leaving instance also waits for connections that are younger than this.
    static let youngFlowDuration = MonotonicTime.Duration.milliseconds(500)
}
