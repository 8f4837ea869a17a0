// The connections that carry one caller's requests onwards: at the callee the one to the program, and at the caller one for each
// instance in use. They are never shared between callers, so they keep the caller's address and end with its connection.

import Identity
import Primitives
import SidecarProtocol

/// The balancer that all connections to one port of a callee share.
final class BalancedRoute {
    var balancer: RequestBalancer

    init(_ route: RequestRoute) { balancer = RequestBalancer(route) }
}

final class Upstream {
    let pipe: HTTPPipe
    /// Nil for HTTP/1.
    var endpoint: HTTP2Endpoint?
    /// Whether an HTTP/1 request is in progress.
    var isInUse: Bool = false
    fileprivate var requestCount: Int = 0
    fileprivate var usedAt = MonotonicTime(nanoseconds: 0)

    fileprivate init(_ pipe: HTTPPipe) { self.pipe = pipe }

    fileprivate var isIdle: Bool { endpoint?.isIdle ?? !isInUse }

    /// Unrequested bytes on an HTTP/1 connection would pass for the next response.
    fileprivate var takesRequests: Bool {
        !pipe.hasEnded && (endpoint?.takesStreams ?? (requestCount == 0 || !pipe.hasInput))
    }
}

final class UpstreamPool {
    let caller: HTTPPipe
    /// Nil at the callee.
    let route: BalancedRoute?
    private(set) var upstreams: [Upstream] = []
    /// When the caller's connection ends, because it has no upstream left.
    private(set) var deadline: MonotonicTime?

    private unowned let worker: HTTPWorker
    /// The upstream of the previous request, or the one that waits for the first request.
    private var latest: Upstream?
    private var wasLastReset: Bool = false

    /// A server may be closing a connection that has been idle for this long.
    private static let staleAge: MonotonicTime.Duration = .seconds(1)
    /// How long the caller's connection outlasts an upstream that the program has closed, and one whose instance has left.
    private static let closedTimeout: MonotonicTime.Duration = .seconds(2)
    private static let replacedTimeout: MonotonicTime.Duration = .seconds(60)

    init(for caller: HTTPPipe, route: BalancedRoute? = nil, program: HTTPPipe? = nil, worker: HTTPWorker) {
        self.caller = caller
        self.route = route
        self.worker = worker
        latest = program.map(Upstream.init)
        upstreams = latest.map { [$0] } ?? []
    }

    /// Connects before the first request, so that the program's refusals and timeouts apply as they do without balancing.
    func start() {
        if latest == nil { latest = open(preferring: route?.balancer.choose(at: worker.now)) }
    }

    private func open(preferring link: LinkID?) -> Upstream {
        let upstream = Upstream(worker.openUpstream(for: caller, preferred: link))
        upstreams.append(upstream)
        deadline = nil
        return upstream
    }

    // MARK: Requests

    /// Returns the upstream for a request; nil if the program's connection takes no more requests.
    ///
    /// - Parameter isRepeatable: whether the request survives a server that is just closing the connection.
    func choose(insteadOf failed: Upstream? = nil, isRepeatable: Bool) -> (
        upstream: Upstream, ticket: RequestBalancer.Ticket?
    )? {
        guard let route else { return upstreams.first(where: \.takesRequests).map { ($0, nil) } }
        let now: MonotonicTime = worker.now
        var (link, found): (LinkID?, Upstream?)
        if let latest, latest.requestCount == 0, isUsable(latest),
            route.balancer.state(of: latest.pipe.link) == .open
        {
            found = latest
        } else {
            link = route.balancer.choose(avoiding: failed?.pipe.link, at: now)
            found = upstreams.last { (link == nil || $0.pipe.link == link) && isUsable($0) }
        }
        // A client avoids its server's idle timeout only on the connection that it has used last.
        if let stale = found, !isRepeatable, link != nil, stale !== latest,
            now - stale.usedAt >= Self.staleAge
        {
            remove(stale)
            found = nil
        }
        let upstream: Upstream = found ?? open(preferring: link)
        upstream.requestCount += 1
        upstream.usedAt = now
        latest = upstream
        return (upstream, route.balancer.start(on: upstream.pipe.link, at: now))
    }

    func settle(_ ticket: inout RequestBalancer.Ticket?, _ result: RequestBalancer.Result) {
        if let ticket = ticket.take() { route?.balancer.finish(ticket, result, at: worker.now) }
    }

    func countRetry() { worker.retries += 1 }

    /// Whether a request that got no answer on this upstream has a better chance on another.
    func isWorthRetrying(after upstream: Upstream) -> Bool {
        guard let balancer = route?.balancer, upstream.pipe.isOpened, !caller.hasEnded else { return false }
        return upstream.requestCount > 1 || balancer.hasOpenInstance(besides: upstream.pipe.link)
            || hasLeft(upstream)
    }

    /// Whether the upstream's host has stopped responding, while another instance could answer.
    func isStranded(_ upstream: Upstream) -> Bool {
        guard let route, upstream.pipe.isOpened, route.balancer.state(of: upstream.pipe.link) == .unresponsive
        else { return false }
        return route.balancer.hasOpenInstance(besides: nil) && !caller.hasEnded
    }

    private func hasLeft(_ upstream: Upstream) -> Bool {
        upstream.pipe.isOpened && route?.balancer.state(of: upstream.pipe.link) == nil
    }

    private func isUsable(_ upstream: Upstream) -> Bool {
        upstream.pipe.connection != nil && upstream.takesRequests && !hasLeft(upstream)
    }

    // MARK: Ending

    /// Closes the idle upstreams that get no more requests. An instance that is being replaced waits for this.
    func closeUnused() {
        for upstream in upstreams where upstream.isIdle {
            if !isUsable(upstream)
                || upstreams.last(where: { $0.pipe.link == upstream.pipe.link }) !== upstream
            {
                remove(upstream)
            }
        }
    }

    func remove(_ upstream: Upstream) {
        upstreams.removeAll { $0 === upstream }
        wasLastReset = upstream.pipe.isReset
        upstream.endpoint.take()?.close()
        upstream.pipe.close()
        guard upstreams.isEmpty else { return }
        let isRefused: Bool =
            !upstream.pipe.isOpened
            || upstream.requestCount == 0
                && route?.balancer.hasOpenInstance(besides: upstream.pipe.link) != true
        let isReplaced: Bool = hasLeft(upstream) && !upstream.pipe.hasEnded
        deadline =
            worker.now + (isReplaced ? Self.replacedTimeout : isRefused ? .seconds(0) : Self.closedTimeout)
    }

    var isExpired: Bool { deadline.map { $0 <= worker.now } ?? false }

    /// Returns false if a caller without a request is to end, in the way that its last upstream did.
    func keepsIdleCaller() -> Bool {
        closeUnused()
        if isExpired, wasLastReset { caller.reset() }
        return !isExpired
    }

    func close() {
        for upstream in upstreams {
            if caller.isReset { upstream.pipe.reset() }
            remove(upstream)
        }
        caller.close()
        if route != nil { worker.send(.released(caller.id)) }
    }
}
