import Identity
import NIOCore
import Primitives
import SidecarProtocol

/// The state machine of the HTTP process: handles the sidecar's frames, runs the connections, and sends reports. It performs no I/O.
final class HTTPWorker {
    private struct RequestCounterKey: Hashable {
        let grant: Int
        let rule: String
    }

    let channel: any HTTPFrameSink
    private(set) var now: MonotonicTime
    /// The number of retries not yet reported to the sidecar.
    var retries: UInt64 = 0
    private var grants: [Int: HTTPRequestPermissions] = [:]
    private var routes: [Int: SharedRequestBalancer] = [:]
    private var pipes: [HTTPStreamNumberKey: HTTPProcessStream] = [:]
    private var lastStream: UInt32 = 0
    private var connections: [ObjectIdentifier: HTTPConnection] = [:]
    private var scheduled: [HTTPConnection] = []
    /// The connections that have, or recently had, a deadline.
    private var timed: [ObjectIdentifier: HTTPConnection] = [:]
    /// The pending `sync` requests. Each value is whether the request asks for the backlog.
    private var syncs: [Bool] = []
    /// The request counts not yet reported to the sidecar.
    private var counts: [RequestCounterKey: RequestCounts] = [:]
    /// The number of requests refused since `refusalsSince`, for each client and port. The key is the index of the connection's
    /// request rules. The counts limit the rate of refusal reports.
    private var refusals: [Int: Int] = [:]
    private var refusalsSince: MonotonicTime

    init(_ channel: any HTTPFrameSink, at now: MonotonicTime) {
        self.channel = channel
        self.now = now
        refusalsSince = now
    }

    var isEmpty: Bool { connections.isEmpty && pipes.isEmpty }

    func send(_ report: HTTPProcessToSidecarMessage) { channel.send(.message(report.encoded)) }

    // MARK: Receiving from the sidecar

    func receive(_ frame: HTTPProcessFrame) throws {
        switch frame {
        case .message(let bytes): try perform(HTTPProcessCommand(bytes))
        case .data(let id, _), .credit(let id, _), .end(let id), .reset(let id, _):
            pipes[HTTPStreamNumberKey(id)]?.receive(frame)
        }
    }

    private func perform(_ command: HTTPProcessCommand) throws(HTTPProcessFrame.MalformedFrameError) {
        switch command {
        case .grant(let number, let grant):
            guard grants.updateValue(grant, forKey: number) != nil else { return }
            for connection in connections.values where connection.inspection?.origin.grant == number {
                connection.applyRequestPermissions(grant)
                scheduleConnectionToRun(connection)
            }
        case .inspect(let origin, let caller, let program):
            guard let grant = grants[origin.grant] else { throw HTTPProcessFrame.MalformedFrameError() }
            let pool = UpstreamPool(
                for: makeAndRegisterStream(id: caller), program: makeAndRegisterStream(id: program),
                worker: self)
            add(
                HTTPConnection(
                    pool, inspection: InboundHTTPContext(origin: origin, grant: grant, worker: self)))
        case .route(let number, nil): routes[number] = nil
        case .route(let number, let route?):
            guard let known = routes[number] else {
                routes[number] = SharedRequestBalancer(route)
                return
            }
            known.balancer.updateRoute(route)
            for connection in connections.values where connection.pool.route === known {
                scheduleConnectionToRun(connection)
            }
        case .balance(let stream, let number):
            guard let route = routes[number] else { throw HTTPProcessFrame.MalformedFrameError() }
            add(
                HTTPConnection(
                    UpstreamPool(for: makeAndRegisterStream(id: stream), route: route, worker: self),
                    inspection: nil))
        case .opened(let stream, let link):
            guard let pipe = pipes[HTTPStreamNumberKey(stream)] else { return }
            (pipe.link, pipe.isOpened) = (link, true)
        case .sync(let measuresBacklog): syncs.append(measuresBacklog)
        }
    }

    private func add(_ connection: HTTPConnection) {
        connections[ObjectIdentifier(connection)] = connection
        scheduleConnectionToRun(connection)
    }

    // MARK: Running connections

    func scheduleConnectionToRun(_ connection: HTTPConnection?) {
        guard let connection, !connection.isScheduled else { return }
        connection.isScheduled = true
        scheduled.append(connection)
    }

    /// Runs the connections that the last frames have affected.
    func runScheduledConnections(at now: MonotonicTime) {
        self.now = now
        var index: Int = 0
        while index < scheduled.count {
            let connection: HTTPConnection = scheduled[index]
            index += 1
            connection.isScheduled = false
            connection.processPendingWork(at: now)
            if connection.isOver {
                connections[ObjectIdentifier(connection)] = nil
            } else if connection.deadline != nil {
                timed[ObjectIdentifier(connection)] = connection
            }
        }
        scheduled.removeAll(keepingCapacity: scheduled.capacity <= 256)
        while !syncs.isEmpty {
            reportCounters()
            send(.synced(backlog: syncs.removeFirst() ? UInt32(clamping: backlog) : 0))
        }
    }

    /// Handles expired deadlines and reports counters. Returns whether another tick is needed even if no frame arrives.
    func handleDeadlinesAndReportCounters(at now: MonotonicTime) -> Bool {
        for connection in timed.values where connection.deadline.map({ $0 <= now }) == true {
            scheduleConnectionToRun(connection)
        }
        runScheduledConnections(at: now)
        timed = timed.filter { !$0.value.isOver && $0.value.deadline != nil }
        reportCounters()
        return !timed.isEmpty
    }

    /// The number of bytes from the program that haven't been sent back to the sidecar yet, including those in closed pipes.
    private var backlog: Int {
        connections.values.reduce(0) { $0 + $1.undeliveredByteCount }
            + pipes.values.reduce(0) { $0 + ($1.connection == nil ? $1.unsentByteCount : 0) }
    }

    // MARK: Pipes

    private func makeAndRegisterStream(id: UInt32) -> HTTPProcessStream {
        let pipe = HTTPProcessStream(id, worker: self)
        pipes[HTTPStreamNumberKey(id)] = pipe
        return pipe
    }

    func openUpstreamStream(for caller: HTTPProcessStream, preferredLink preferred: LinkID?)
        -> HTTPProcessStream
    {
        repeat { lastStream &+= 2 } while pipes[HTTPStreamNumberKey(lastStream)] != nil
        let pipe: HTTPProcessStream = makeAndRegisterStream(id: lastStream)
        (pipe.connection, pipe.link) = (caller.connection, preferred)
        send(.open(pipe.id, connection: caller.id, preferred: preferred))
        return pipe
    }

    func remove(_ pipe: HTTPProcessStream) { pipes[HTTPStreamNumberKey(pipe.id)] = nil }

    // MARK: Reports

    func handle(_ event: RequestEvent, from origin: HTTPConnectionOrigin) {
        switch event {
        case .counted(let rule, let outcome, let latency):
            counts[RequestCounterKey(grant: origin.grant, rule: rule), default: RequestCounts()].add(
                outcome, latency: latency)
        case .refused(let request, let refusal, let isEnforced):
            if refusals.isEmpty || now - refusalsSince >= Limits.requestRecordsPeriod {
                (refusals, refusalsSince) = ([:], now)
            }
            refusals[origin.grant, default: 0] += 1
            guard refusals[origin.grant, default: 0] <= Limits.requestRecordsMaximum else { return }
            send(.refused(origin, request: request, refusal, isEnforced: isEnforced))
        }
    }

    private func reportCounters() {
        for (series, counts) in counts { send(.counted(grant: series.grant, rule: series.rule, counts)) }
        for (number, route) in routes {
            for summary in route.balancer.takePerInstanceRequestSummaries(at: now) {
                send(.summary(summary, route: number))
            }
        }
        if retries > 0 { send(.retried(retries)) }
        (counts, retries) = ([:], 0)
    }
}

extension Limits {
    /// The maximum number of refused requests that are logged per client and port in each `requestRecordsPeriod`. The limit keeps
    /// a scanner's requests from displacing all other log records.
    static let requestRecordsMaximum: Int = 100
    static let requestRecordsPeriod: MonotonicTime.Duration = .seconds(10)
}
