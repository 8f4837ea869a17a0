// Graceful replacement of an instance, both in the sidecar of that instance and in the sidecars that call it.
//
// Theory of operation
//
//   An instance reports the status of its ports to callers in VERDICTS frames. The old instance marks each port as both down and
//   starting, which means "back shortly". Earlier releases read that mark as down. The old instance stays discoverable, so that
//   new callers get the same report. The old instance also still accepts connections that arrive.
//
//   Callers route new connections to other instances. If no other instance has the port open, the caller's listener stays open
//   and each new connection waits for up to `flowWait`. The wait ends when an instance opens the port, or `flowWait` after the
//   old instance exits. Connections addressed to a single instance or to the local host wait for the replacement instance in the
//   same way.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    // MARK: Replacement of this instance

    mutating func announceOwnReplacement() {
        isLeaving = true
        sendPortVerdictsToAllCallers()
    }

    /// The sessions whose peers call this workload.
    package var callerLinks: [LinkID] { links.filter { $0.value.interest != nil }.keys.sorted() }

    /// Returns whether any inbound connection is so recent that the program may not have accepted or answered it yet. An open
    /// connection to an HTTP port counts as recent at any age, because the caller closes that connection after the last response.
    package func hasRecentInboundConnection(at now: MonotonicTime) -> Bool {
        flows.values.contains {
            SidecarCore.isInboundProgramConnection($0)
                && (now - $0.since < Limits.youngFlowDuration || configuration.isHTTP($0.port))
        }
    }

    package var hasCallerConnection: Bool {
        flows.values.contains(where: SidecarCore.isInboundProgramConnection)
    }

    private static func isInboundProgramConnection(_ flow: Flow) -> Bool {
        flow.direction == .inbound && flow.port.protocol == .tcp && flow.port != .channels
    }

    /// Whether the program is hidden from callers, because it isn't ready or has exited.
    package var isHiddenUntilReady: Bool { isWithheld }

    // MARK: Replacement of a callee's instance

    /// Recomputes which ports of the workload `name` are waiting for a replacement instance. Called after one of its instances
    /// reports the status of its ports, or disconnects.
    mutating func updatePortsAwaitingReplacement(of name: PeerName) {
        guard let callee = callees[name] else { return }
        let awaited: Set<ServicePort> = recomputePortsAwaitingReplacement(
            previous: callee.awaited, of: name, in: nil)
        callees[name]?.awaited = awaited
        for (subset, route) in callee.routes.subsets.sorted(by: { $0.key < $1.key }) where !subset.isVersion {
            let awaited: Set<ServicePort> = recomputePortsAwaitingReplacement(
                previous: route.awaited, of: name, in: subset)
            callees[name]?.routes.subsets[subset]?.awaited = awaited
        }
    }

    private mutating func recomputePortsAwaitingReplacement(
        previous before: Set<ServicePort>, of name: PeerName, in subset: InstanceSubset?
    )
        -> Set<ServicePort>
    {
        let stated = calleeSessionIDs(of: name, in: subset).flatMap { links[$0]?.verdicts?.ports ?? [] }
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

    /// Whether the connection's destination port is waiting for an instance of the called workload to be replaced.
    func isPortBeingReplaced(_ flow: Flow, of callee: CalleeState) -> Bool {
        guard let subset = flow.route.subset, !subset.isVersion else {
            return callee.awaited.contains(flow.port)
        }
        return callee.routes.subsets[subset]?.awaited.contains(flow.port) == true
    }

    /// Returns whether a connection keeps waiting for a replacement instance. `availability` is the destination port's best
    /// status among the current instances.
    func shouldFlowWaitForReplacement(_ flow: Flow, bestAvailability availability: PortAvailability?) -> Bool
    {
        switch availability {
        case nil, .starting?, .down?: true
        case .open?, .silent?: false
        // Keep waiting if no instance lists the port. If ports are detected automatically, an instance doesn't list a port until
        // its program opens that port.
        case .denied?:
            !mostPermissivePortVerdicts(of: flow.workload, in: flow.route.subset).contains {
                $0.port == flow.port
            }
        }
    }

    mutating func stopWaitingForReplacement(of name: PeerName, in subset: InstanceSubset?) {
        if let subset {
            callees[name]?.routes.subsets[subset]?.awaited = []
        } else {
            callees[name]?.awaited = []
        }
        refreshListeners(of: name)
        routeWaitingFlows(for: name)
    }
}

extension Limits {
    /// The age below which an inbound connection counts as recent. An instance that is being replaced delays its stop while it
    /// has recent connections, for at most `leavingDuration`.
    static let youngFlowDuration = MonotonicTime.Duration.milliseconds(500)
}
