// Opens connections from the sidecar to the ports that the workload serves.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// An attempt to connect to the workload, over one or more routes.
///
/// The next route is tried if the kernel refuses the connection because nothing is listening. A local connection normally
/// completes during connect(2), which a second call confirms. If the backlog is full, the socket is rechecked at increasing
/// intervals until the kernel gives up or the attempt is cancelled.
final class WorkloadConnector {
    enum ConnectResult {
        /// The connected socket, which resets on close. The receiver takes ownership.
        case connected(Int32)
        case failed(CloseReason)
    }

    private let loop: any EventLoop
    private let sockets: NamespaceSocketThreads
    private let allRoutes: WorkloadDialRoutes
    private var routes: ArraySlice<WorkloadDialRoute>
    private var triedRest = false
    private var round = 0
    /// The time until which refusals are retried, because the program may still be starting.
    private let retryDeadline: NIODeadline
    private var refusalDelay = TimeAmount.milliseconds(1)
    /// The number of retries left before backing off. A program that is about to listen usually does so within milliseconds.
    private var quickRetries = 50
    private var retry: Scheduled<Void>?
    private var pending: Int32 = -1
    /// The completion handler, or nil once it has been called or the attempt was cancelled.
    private var completion: ((ConnectResult) -> Void)?

    /// Creates a connection attempt. If all routes refuse the connection, they are retried until `retryDeadline`.
    init(
        routes: WorkloadDialRoutes, loop: any EventLoop, sockets: NamespaceSocketThreads,
        retryDeadline: NIODeadline = .uptimeNanoseconds(0), completion: @escaping (ConnectResult) -> Void
    ) {
        allRoutes = routes
        self.routes = routes.first[...]
        self.retryDeadline = retryDeadline
        self.loop = loop
        self.sockets = sockets
        self.completion = completion
    }

    /// Starts connecting. The completion handler may be called before this returns.
    func start() {
        while let route = nextRoute() {
            do {
                switch try attemptConnection(route) {
                case .connected(let socket): return callCompletionHandler(with: .connected(socket))
                case .refused: continue
                case .pending(let socket):
                    return scheduleRecheck(for: socket, route, delay: .microseconds(200))
                case .unreachable where route.isOptional: continue
                case .unreachable: return callCompletionHandler(with: .failed(.unreachable))
                }
            } catch {
                if route.isOptional, error.code == EAFNOSUPPORT { continue }
                return callCompletionHandler(with: .failed(.limit))
            }
        }
        guard .now() < retryDeadline || !triedRest else {
            return callCompletionHandler(with: .failed(.workloadRefused))
        }
        let bound = NIOLoopBound(self, eventLoop: loop)
        retry = loop.scheduleTask(in: refusalDelay) { bound.value.restartFromFirstRoute() }
        quickRetries -= 1
        if quickRetries < 0 { refusalDelay = min(refusalDelay * 2, .milliseconds(100)) }
    }

    private func restartFromFirstRoute() {
        round += 1
        routes = allRoutes.first[...]
        triedRest = false
        start()
    }

    /// Returns the next route over which to connect to the program. While the program is starting, the fallback routes are tried
    /// only in every eighth round of attempts, to leave more CPU time for the program.
    private func nextRoute() -> WorkloadDialRoute? {
        if let route = routes.popFirst() { return route }
        guard !triedRest, round % 8 == 0 || .now() >= retryDeadline else { return nil }
        triedRest = true
        routes = allRoutes.rest()[...]
        return routes.popFirst()
    }

    func cancelConnectionAttempt() {
        completion = nil
        retry?.cancel()
        if pending >= 0 { Socket.abort(pending) }
        pending = -1
    }

    private func callCompletionHandler(with outcome: ConnectResult) {
        let call = completion
        completion = nil
        call?(outcome)
    }

    // MARK: Trying a single route

    private enum AttemptResult {
        case connected(Int32)
        case refused
        case pending(Int32)
        case unreachable
    }

    /// Connects over `route`, from the peer's original source port if it is free, or else from any port.
    private func attemptConnection(_ route: WorkloadDialRoute) throws(SystemError) -> AttemptResult {
        if route.source.port != 0 {
            let attempt = try attemptConnection(route, from: route.source)
            if let attempt { return attempt }
        }
        return try attemptConnection(route, from: Endpoint(route.source.address, 0)) ?? .unreachable
    }

    /// Connects over `route` from `source`. Returns nil if that source endpoint is unavailable.
    private func attemptConnection(_ route: WorkloadDialRoute, from source: Endpoint) throws(SystemError)
        -> AttemptResult?
    {
        let socket = try sockets.takePooledSocket(route.kind)
        let code: Int32 = route.connect(socket, from: source)
        switch code {
        case 0, EISCONN: return .connected(socket)
        case EALREADY, EINPROGRESS: return .pending(socket)
        default: close(socket)
        }
        switch code {
        case EADDRINUSE, EADDRNOTAVAIL, EACCES: return nil
        case ECONNREFUSED: return .refused
        default: return .unreachable
        }
    }

    private func scheduleRecheck(for socket: Int32, _ route: WorkloadDialRoute, delay: TimeAmount) {
        pending = socket
        let bound = NIOLoopBound(self, eventLoop: loop)
        retry = loop.scheduleTask(in: delay) { bound.value.recheckConnection(socket, route, delay: delay) }
    }

    private func recheckConnection(_ socket: Int32, _ route: WorkloadDialRoute, delay: TimeAmount) {
        pending = -1
        switch Socket.connect(socket, to: route.destination) {
        case 0, EISCONN: callCompletionHandler(with: .connected(socket))
        case EALREADY, EINPROGRESS:
            let next = min(delay.nanoseconds * 2, 50_000_000)
            scheduleRecheck(for: socket, route, delay: .nanoseconds(next))
        case ECONNREFUSED:
            close(socket)
            start()
        default:
            close(socket)
            callCompletionHandler(with: .failed(.unreachable))
        }
    }
}
