// Load balancing of the requests on connections to a callee's HTTP port. The sidecar's HTTP process does the balancing.
//
// Theory of operation
//
//       the program's connection ──▶ HTTP process ──▶ one upstream flow for each instance that it uses
//
//   The program's (balanced) connection has no permit and no open or close records, because its bytes reach the callee through
//   the upstream flows. Each upstream is an ordinary outbound flow with the connection's addresses. The HTTP process names the
//   instance that it prefers, but `SidecarCore` authorizes the flow, and the flow moves or waits like any other.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The state of the HTTP process, which balances individual requests. While the process is unavailable, each new connection
    /// goes to a single instance instead.
    package enum BalancerState: Sendable { case unavailable, stopped, starting, running }

    package enum BalancingInput: Sendable {
        case state(BalancerState)
        case upstreamRequested(FlowHandle, connection: FlowHandle, preferred: LinkID?)
        case summary(InstanceRequestStatistics, route: Int)
        case requestExpired(connection: FlowHandle, request: String, reason: String)
    }

    package enum BalancingEffect: Equatable {
        /// Start the HTTP process, and report the result with the input `BalancingInput.state`.
        case start
        /// Set the HTTP process's routing table with this number, or remove the table if the value is nil.
        case route(Int, RequestRoutingTable?)
        /// Pass the bytes of the program's connection to the sidecar's HTTP process. That process spreads the requests over the
        /// callee's instances, using the routing table numbered `route`.
        case connection(FlowHandle, route: Int)
    }

    struct HTTPBalancingState {
        fileprivate var state: BalancerState = .unavailable
        var connections: [FlowHandle: Flow] = [:]
        fileprivate var routes: [BalancedRouteKey: (number: Int, route: RequestRoutingTable)] = [:]
        fileprivate var lastRoute: Int = 0
    }

    fileprivate struct BalancedRouteKey: Hashable {
        let workload: PeerName
        let port: ServicePort
        let subset: InstanceSubset?

        init(_ flow: Flow) { (workload, port, subset) = (flow.workload, flow.port, flow.route.subset) }
    }

    mutating func handleBalancingInput(_ input: BalancingInput) {
        switch input {
        case .state(let state):
            balancing.state = state
            if state != .running { balancing.routes = [:] }
            for name in callees.keys.sorted() { routeWaitingFlows(for: name) }
        case .upstreamRequested(let id, let connection, let preferred):
            openUpstreamFlow(id, for: connection, preferred: preferred)
        case .summary(let summary, let route): recordRequestSummary(summary, route: route)
        case .requestExpired(let connection, let request, let reason):
            recordRequestTimeout(of: request, reason, on: connection)
        }
    }

    // MARK: Connections

    func flowsAndBalancedConnections(where isIncluded: (Flow) -> Bool) -> [FlowHandle: Flow] {
        flows.filter { isIncluded($0.value) }.merging(balancing.connections.filter { isIncluded($0.value) }) {
            flow, _ in flow
        }
    }

    /// Returns the program's connection whose HTTP requests the flow `id` carries to one callee instance. Returns nil if the load
    /// balancer didn't open that flow.
    package mutating func balancedConnection(servedByUpstream id: FlowHandle) -> FlowHandle? {
        flows[id]?.route.connection
    }

    /// Hands a flow to the sidecar's HTTP process if the flow's requests can be load-balanced. `link` is the session that the
    /// flow was about to use. Returns whether the flow was handed over, or was queued until the HTTP process starts.
    mutating func divertFlowToHTTPBalancer(_ id: FlowHandle, _ flow: Flow, on link: LinkID) -> Bool {
        guard balancing.state != .unavailable, flow.route.connection == nil,
            let verdict = reportedPortVerdict(for: flow.port, onSession: link), verdict.http != nil,
            !verdict.balancesByConnection,
            verdict.verdict == .allow, flow.publication.map({ $0.header == .none }) ?? true, !isDraining
        else { return false }
        guard balancing.state == .running else {
            if balancing.state == .stopped { effects.append(.balancing(.start)) }
            balancing.state = .starting
            callees[flow.workload]?.waiting.append(id)
            return true
        }
        let key = BalancedRouteKey(flow)
        if balancing.routes[key] == nil {
            balancing.lastRoute += 1
            balancing.routes[key] = (
                balancing.lastRoute, RequestRoutingTable(point: nextTrafficSplitSelector(of: flow.workload))
            )
        }
        sendRouteToBalancerIfChanged(key)
        guard let entry = balancing.routes[key], !entry.route.instances.isEmpty else { return false }
        timers.remove(.wait(id))
        flows[id] = nil
        balancing.connections[id] = flow
        effects.append(.balancing(.connection(id, route: entry.number)))
        return true
    }

    /// Lets the flows that are waiting for the HTTP process to start continue without that process. Called after the program has
    /// exited, because the launcher then starts no HTTP process.
    mutating func releaseFlowsAwaitingHTTPBalancer() {
        if balancing.state == .starting { handleBalancingInput(.state(.unavailable)) }
    }

    private mutating func openUpstreamFlow(_ id: FlowHandle, for connection: FlowHandle, preferred: LinkID?) {
        guard !isStopping, var flow = balancing.connections[connection], let callee = callees[flow.workload]
        else {
            return effects.append(.cut(id, .policy))
        }
        (flow.since, flow.refusals, flow.refusal) = (now.monotonic, [], nil)
        flow.route = FlowRoutingInfo(subset: flow.route.subset, connection: connection, preferred: preferred)
        // Fail the request immediately if the callee has no session, unless the port is waiting for a replacement instance.
        guard
            !calleeSessionIDs(of: flow.workload, in: flow.route.subset).isEmpty
                || isPortBeingReplaced(flow, of: callee)
        else {
            return effects.append(.cut(id, .unreachable))
        }
        routeOutboundFlow(id, flow)
    }

    /// Returns the session with the callee instance that the HTTP load balancer chose for `flow`. Returns nil if no instance was
    /// chosen, or if the chosen instance can't take the flow.
    mutating func linkChosenByHTTPBalancer(for flow: Flow) -> LinkID? {
        guard let link = flow.route.preferred, !flow.refusals.contains(link),
            calleeSessionIDs(of: flow.workload, in: flow.route.subset).contains(link),
            instanceAvailability(forPort: flow.port, onSession: link) == .open
        else { return nil }
        return link
    }

    /// Closes the program's load-balanced connection if one of the flows that carry its requests is no longer authorized. The
    /// connection may still have buffered bytes from that flow.
    mutating func cutConnectionIfUpstreamUnauthorized(
        _ connection: FlowHandle, closeReason reason: CloseReason
    ) {
        switch reason {
        case .policy, .expiry, .revocation, .untrusted, .lock, .freshness:
            cutBalancedConnection(connection, reason)
        default: break
        }
    }

    mutating func cutBalancedConnection(_ id: FlowHandle, _ reason: CloseReason) {
        if balancing.connections.removeValue(forKey: id) != nil { effects.append(.cut(id, reason)) }
    }

    // MARK: Routes

    /// Sends the HTTP process any routes that have changed as a result of `input`.
    mutating func sendChangedRoutesToBalancer(after input: Input) {
        guard !balancing.routes.isEmpty else { return }
        switch input {
        // Skip the routing update for these inputs. They are frequent, and don't change which instances are available.
        case .workloadDialled, .clientCame, .inboundOpen, .streamOpened, .delivered, .flowEnded, .balancing,
            .replicate:
            return
        default:
            for (key, _) in balancing.routes.sorted(by: { $0.value.number < $1.value.number }) {
                sendRouteToBalancerIfChanged(key)
            }
        }
    }

    private mutating func sendRouteToBalancerIfChanged(_ key: BalancedRouteKey) {
        guard let (number, old) = balancing.routes[key] else { return }
        var route: RequestRoutingTable = old
        route.instances = calleeSessionIDs(of: key.workload, in: key.subset).compactMap {
            routingTableEntry(forLink: $0, port: key.port)
        }
        route.split = key.subset?.isVersion == true ? nil : splits[key.workload]?.split
        if route.instances.isEmpty,
            !balancing.connections.values.contains(where: { BalancedRouteKey($0) == key })
        {
            balancing.routes[key] = nil
            effects.append(.balancing(.route(number, nil)))
        } else if route != old {
            balancing.routes[key] = (number, route)
            effects.append(.balancing(.route(number, route)))
        }
    }

    private mutating func routingTableEntry(forLink id: LinkID, port: ServicePort)
        -> RequestRoutingTable.Instance?
    {
        let state: RequestRoutingTable.InstanceAvailability
        switch instanceAvailability(forPort: port, onSession: id) {
        case nil, .denied?: return nil
        case .down? where reportedPortVerdict(for: port, onSession: id)?.isStarting == true: return nil
        case .open?: state = .open
        case .starting?, .down?, .silent?:
            state = links[id]?.liveness.isUnresponsive == true ? .unresponsive : .closed
        }
        return RequestRoutingTable.Instance(
            link: id, state: state, locality: locality(of: id),
            version: links[id]?.peer?.subject.version ?? "")
    }

    private mutating func recordRequestSummary(_ summary: InstanceRequestStatistics, route number: Int) {
        guard let key = balancing.routes.first(where: { $0.value.number == number })?.key,
            callees[key.workload]?.sessions.contains(summary.link) == true,
            let instance = links[summary.link]?.session?.certificate.instance
        else { return }
        updateInstanceStatistics(of: InstancePort(instance: instance, port: key.port), callee: key.workload) {
            $0.addRequestSummary(summary, at: $1)
        }
        // Probe the peer if requests are unanswered. If the peer's host has failed, requests on open flows would otherwise wait
        // until the flows' permission (lease) expires.
        if summary.hasUnanswered { startPeerReplyTimeout(on: summary.link) }
    }
}
