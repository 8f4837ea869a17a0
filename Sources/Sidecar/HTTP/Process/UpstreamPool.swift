// The upstream connections that carry the requests of one client connection. In the server's sidecar, the upstream is the
// connection to the program. In the client's sidecar, there is one upstream for each server instance in use. Client connections
// never share upstreams, so an upstream keeps its client's address and closes with the client's connection.
//
// In many servers an HTTP/1 connection occupies a worker even while idle. So a client connection normally has one upstream, and
// keeps using the same instance as long as the load stays balanced. The exception is a client with fewer connections than the
// callee has instances: it keeps spare upstreams, so that its requests still rotate among the instances.

import Identity
import Primitives
import SidecarProtocol

/// The balancer that all connections to one port of a callee share.
final class SharedRequestBalancer {
    var balancer: RequestBalancer
    fileprivate var connectionCount: Int = 0
    /// The total number of spare HTTP/1 upstreams. A spare is any upstream of a client connection beyond its first.
    fileprivate var spareCount: Int = 0

    init(_ route: RequestRoutingTable) { balancer = RequestBalancer(route) }

    fileprivate var sparesMaximum: Int {
        connectionCount < balancer.openInstanceCount ? balancer.openInstanceCount - 1 : 0
    }
}

final class UpstreamConnection {
    let pipe: HTTPProcessStream
    /// The HTTP/2 connection state, or nil for HTTP/1.
    var endpoint: HTTP2Connection?
    /// Whether an HTTP/1 request is in progress.
    var isInUse: Bool = false
    fileprivate var requestCount: Int = 0
    /// The session in whose load the balancer currently counts this upstream connection. The session leads to one instance of the
    /// called workload.
    fileprivate var countedLink: LinkID?
    fileprivate var usedAt = MonotonicTime(nanoseconds: 0)

    fileprivate init(_ pipe: HTTPProcessStream) { self.pipe = pipe }

    fileprivate var isIdle: Bool { endpoint?.isIdle ?? !isInUse }

    /// Whether the upstream can take another request. An HTTP/1 connection with unsolicited input can't, because that input would
    /// be mistaken for the next response.
    fileprivate var acceptsRequests: Bool {
        !pipe.hasEnded && (endpoint?.acceptsNewStreams ?? (requestCount == 0 || !pipe.hasInput))
    }
}

final class UpstreamPool {
    let caller: HTTPProcessStream
    /// The load balancer for the callee's port, or nil in the server's sidecar.
    let route: SharedRequestBalancer?
    private(set) var upstreams: [UpstreamConnection] = [] { didSet { updateSpareUpstreamCount() } }
    /// Whether the client's connection uses HTTP/2, in which case the pool may keep an upstream to each instance.
    var isMultiplexed: Bool = false
    /// When to close the client's connection because it has no upstream left; nil while it has one.
    private(set) var deadline: MonotonicTime?

    private unowned let worker: HTTPWorker
    /// The upstream connection that carried the previous request. Before the first request, this is the connection that was
    /// opened in advance.
    private var latest: UpstreamConnection?
    private var wasLastReset: Bool = false
    private var spareCount: Int = 0

    /// How long a spare upstream may stay idle before it is closed. The limit is short because the client doesn't know how old
    /// the upstream is, and so can't avoid sending a request just as the server's idle timeout closes the upstream.
    private static let staleAge: MonotonicTime.Duration = .seconds(1)
    /// How long the client's connection normally stays open after it loses its last upstream. `replacedTimeout` applies instead
    /// if the upstream was still open when its instance was removed from the balancer. There is no wait after a refused upstream.
    private static let closedTimeout: MonotonicTime.Duration = .seconds(2)
    private static let replacedTimeout: MonotonicTime.Duration = .seconds(60)

    init(
        for caller: HTTPProcessStream, route: SharedRequestBalancer? = nil, program: HTTPProcessStream? = nil,
        worker: HTTPWorker
    ) {
        self.caller = caller
        self.route = route
        self.worker = worker
        latest = program.map(UpstreamConnection.init)
        upstreams = latest.map { [$0] } ?? []
        route?.connectionCount += 1
    }

    private func updateSpareUpstreamCount() {
        let count: Int = isMultiplexed ? 0 : max(0, upstreams.count - 1)
        route?.spareCount += count - spareCount
        spareCount = count
    }

    private func attributeToInstance(_ upstream: UpstreamConnection, on link: LinkID?) {
        guard upstream.countedLink != link else { return }
        route?.balancer.transferConnectionCount(from: upstream.countedLink, to: link)
        upstream.countedLink = link
    }

    /// Opens an upstream before the first request, so that the program's refusals and timeouts apply as they would without balancing.
    func openFirstUpstream() { if latest == nil { _ = openBalancedUpstream() } }

    func hasAlternative(to upstream: UpstreamConnection) -> Bool {
        upstream.pipe.isOpened && route?.balancer.hasAvailableInstance(besides: upstream.pipe.link) == true
    }

    /// Opens a new upstream to an instance chosen by the balancer.
    ///
    /// - Parameter failed: an upstream whose instance never responded, which counts as a failed request.
    func openBalancedUpstream(replacingFailed failed: UpstreamConnection? = nil) -> UpstreamConnection {
        var ticket: RequestBalancer.PendingRequest? = route?.balancer.startRequest(
            on: failed?.pipe.link, at: worker.now)
        reportOutcomeToBalancer(of: &ticket, outcome: .failed)
        let link: LinkID? = route?.balancer.chooseInstance(
            for: .newConnection, avoiding: failed?.pipe.link, at: worker.now)
        let upstream: UpstreamConnection = addUpstream(preferringSession: link)
        latest = upstream
        return upstream
    }

    private func addUpstream(preferringSession link: LinkID?) -> UpstreamConnection {
        let upstream = UpstreamConnection(worker.openUpstreamStream(for: caller, preferredLink: link))
        upstreams.append(upstream)
        attributeToInstance(upstream, on: link)
        deadline = nil
        return upstream
    }

    // MARK: Requests

    /// Returns the upstream for the next request, or nil if the connection to the program accepts no more requests.
    func chooseUpstream(insteadOf failed: UpstreamConnection? = nil) -> (
        upstream: UpstreamConnection, ticket: RequestBalancer.PendingRequest?
    )? {
        guard let route else { return upstreams.first(where: \.acceptsRequests).map { ($0, nil) } }
        let now: MonotonicTime = worker.now
        var (link, found): (LinkID?, UpstreamConnection?)
        if let latest, latest.requestCount == 0, isUsable(latest),
            route.balancer.instanceAvailability(onSession: latest.pipe.link) == .open
        {
            found = latest
        } else {
            if spareCount > 0 { closeUnusedUpstreams() }
            let mayAdd: Bool = isMultiplexed || route.spareCount < route.sparesMaximum
            let need: RequestBalancer.RequestConnectionContext =
                mayAdd
                ? .request
                : .requestNear(
                    upstreams.compactMap { isUsable($0) ? $0.pipe.link : nil },
                    connections: route.connectionCount)
            link = route.balancer.chooseInstance(for: need, avoiding: failed?.pipe.link, at: now)
            found = upstreams.last { (link == nil || $0.pipe.link == link) && isUsable($0) }
            if found == nil, !mayAdd, let oldest = upstreams.min(by: { $0.usedAt < $1.usedAt }) {
                remove(oldest)
            }
        }
        let upstream: UpstreamConnection = found ?? addUpstream(preferringSession: link)
        attributeToInstance(upstream, on: upstream.pipe.link)
        upstream.requestCount += 1
        upstream.usedAt = now
        latest = upstream
        return (upstream, route.balancer.startRequest(on: upstream.pipe.link, at: now))
    }

    /// The most recently used upstream, or else the newest one.
    var current: UpstreamConnection? { upstreams.first { $0 === latest } ?? upstreams.last }

    func reportOutcomeToBalancer(
        of ticket: inout RequestBalancer.PendingRequest?,
        outcome result: RequestBalancer.BalancedRequestOutcome
    ) {
        if let ticket = ticket.take() { route?.balancer.finishRequest(ticket, result, at: worker.now) }
    }

    /// Reports to the sidecar that a request timed out in the queue. `request` is formatted as in flow records.
    func reportQueueTimeout(of request: String, _ reason: String) {
        worker.send(.expired(connection: route == nil ? nil : caller.id, request: request, reason: reason))
    }

    func incrementRetryCounter() { worker.retries += 1 }

    /// Whether a request that got no answer on this upstream has a better chance on another.
    func isWorthRetrying(after upstream: UpstreamConnection) -> Bool {
        guard let balancer = route?.balancer, upstream.pipe.isOpened, !caller.hasEnded else { return false }
        return upstream.requestCount > 1 || balancer.hasAvailableInstance(besides: upstream.pipe.link)
            || isTargetInstanceRemoved(of: upstream)
    }

    /// Returns whether the upstream's host has stopped responding while another instance is available.
    func shouldFailOver(_ upstream: UpstreamConnection) -> Bool {
        guard let route, upstream.pipe.isOpened,
            route.balancer.instanceAvailability(onSession: upstream.pipe.link) == .unresponsive
        else { return false }
        return route.balancer.hasAvailableInstance(besides: nil) && !caller.hasEnded
    }

    private func isTargetInstanceRemoved(of upstream: UpstreamConnection) -> Bool {
        upstream.pipe.isOpened && route?.balancer.instanceAvailability(onSession: upstream.pipe.link) == nil
    }

    private func isUsable(_ upstream: UpstreamConnection) -> Bool {
        upstream.pipe.connection != nil && upstream.acceptsRequests && !isTargetInstanceRemoved(of: upstream)
    }

    // MARK: Closing

    /// Closes idle upstreams that will get no more requests. A server instance that is being replaced waits for its upstreams to close.
    func closeUnusedUpstreams() {
        for upstream in upstreams where upstream.isIdle {
            if !isUsable(upstream) || shouldCloseSpareUpstream(upstream)
                || upstreams.last(where: { $0.pipe.link == upstream.pipe.link }) !== upstream
            {
                remove(upstream)
            }
        }
    }

    private func shouldCloseSpareUpstream(_ upstream: UpstreamConnection) -> Bool {
        guard spareCount > 0, upstream !== latest, let route else { return false }
        return worker.now - upstream.usedAt >= Self.staleAge || route.spareCount > route.sparesMaximum
    }

    /// When `closeUnusedUpstreams` will next have a spare upstream to close, or nil if there is none.
    var spareDeadline: MonotonicTime? {
        spareCount == 0 ? nil : upstreams.compactMap { $0 === latest ? nil : $0.usedAt + Self.staleAge }.min()
    }

    func remove(_ upstream: UpstreamConnection) {
        attributeToInstance(upstream, on: nil)
        upstreams.removeAll { $0 === upstream }
        wasLastReset = upstream.pipe.isReset
        upstream.endpoint.take()?.close()
        upstream.pipe.halfCloseAndDiscardInput()
        guard upstreams.isEmpty else { return }
        let isRefused: Bool =
            !upstream.pipe.isOpened
            || upstream.requestCount == 0
                && route?.balancer.hasAvailableInstance(besides: upstream.pipe.link) != true
        let isReplaced: Bool = isTargetInstanceRemoved(of: upstream) && !upstream.pipe.hasEnded
        deadline =
            worker.now + (isReplaced ? Self.replacedTimeout : isRefused ? .seconds(0) : Self.closedTimeout)
    }

    var isExpired: Bool { deadline.map { $0 <= worker.now } ?? false }

    /// Returns whether an idle client connection should stay open. If it shouldn't, and the last upstream was reset, this
    /// function also resets the client's connection.
    func pruneAndCheckIfClientStaysOpen() -> Bool {
        closeUnusedUpstreams()
        if isExpired, wasLastReset { caller.flushAndReset() }
        return !isExpired
    }

    func close() {
        for upstream in upstreams {
            if caller.isReset { upstream.pipe.flushAndReset() }
            remove(upstream)
        }
        caller.halfCloseAndDiscardInput()
        route?.connectionCount -= 1
        if route != nil { worker.send(.released(caller.id)) }
    }
}
