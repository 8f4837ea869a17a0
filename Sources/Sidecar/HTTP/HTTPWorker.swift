import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Owns the HTTP process's connections, follows the sidecar's commands, and reports counts and refusals.
final class HTTPWorker {
    private struct Series: Hashable {
        let grant: Int
        let rule: String
    }

    let events: SocketEvents
    private var channel: HTTPChannel!
    private let descriptorsMaximum: Int
    private let idleMemory: IdleMemory
    private var grants: [Int: RequestGrant] = [:]
    private var connections: [HTTPConnectionID: HTTPConnection] = [:]
    /// The counts that the sidecar doesn't have yet.
    private var counts: [Series: RequestCounts] = [:]
    /// The refusals that were reported in the current period, by grant.
    private var refusals: [Int: Int] = [:]

    init(_ frames: ChildChannel, events: SocketEvents, descriptorsMaximum: Int) throws(SystemError) {
        self.events = events
        self.descriptorsMaximum = descriptorsMaximum
        idleMemory = IdleMemory(eventLoop: events.eventLoop)
        channel = try HTTPChannel(
            frames, events: events, receive: { try self.perform(HTTPCommand($0)) }, ended: { _exit(0) })
    }

    func start() {
        send(.started(version: HTTPReport.version, process: getpid()))
        idleMemory.worked()
    }

    private func send(_ report: HTTPReport) { channel.send(report.frame) }

    private func perform(_ command: HTTPCommand) throws(ChildChannel.Malformed) {
        switch command {
        case .grant(let number, let grant):
            guard grants.updateValue(grant, forKey: number) != nil else { return }
            for connection in connections.values where connection.origin.grant == number {
                connection.adopt(grant)
            }
        case .connect(let origin): try connect(origin)
        case .abort(let id): connections[id]?.abort()
        case .sync(let measuresBacklog):
            sendCounts()
            let backlog: Int =
                measuresBacklog ? connections.values.reduce(0) { $0 + $1.undeliveredByteCount } : 0
            send(.synced(backlog: UInt32(clamping: backlog)))
        }
    }

    private func connect(_ origin: HTTPOrigin) throws(ChildChannel.Malformed) {
        guard let caller = channel.frames.takeDescriptor(), let program = channel.frames.takeDescriptor(),
            let grant = grants[origin.grant]
        else { throw ChildChannel.Malformed() }
        // The channel would fail, and with it every connection, if its next descriptors didn't fit.
        guard 2 * connections.count + Limits.httpPendingDescriptorsMaximum + 32 < descriptorsMaximum else {
            Socket.abort(caller)
            Socket.abort(program)
            return handle(.counted(rule: RequestDecision.noRule, .aborted, latency: nil), from: origin)
        }
        let connection = HTTPConnection(origin, grant: grant, caller: caller, program: program, worker: self)
        connections[origin.id] = connection
        connection.start()
    }

    // MARK: From the connections

    func handle(_ event: HTTPExchange.Event, from origin: HTTPOrigin) {
        switch event {
        case .counted(let rule, let outcome, let latency):
            if counts.isEmpty { events.later(after: .milliseconds(500)) { [self] in sendCounts() } }
            counts[Series(grant: origin.grant, rule: rule), default: RequestCounts()].add(
                outcome, latency: latency)
        case .refused(let request, let refusal):
            if refusals.isEmpty {
                events.later(after: Limits.requestRecordsPeriod) { [self] in refusals = [:] }
            }
            refusals[origin.grant, default: 0] += 1
            guard refusals[origin.grant, default: 0] <= Limits.requestRecordsMaximum else { return }
            send(.refused(origin, request: request, refusal))
        }
    }

    /// Reports at once, so that the sidecar knows the reason before it sees the reset.
    func revoke(_ origin: HTTPOrigin) {
        send(.revoked(origin.id))
        channel.flush()
    }

    func remove(_ connection: HTTPConnection) {
        connections[connection.origin.id] = nil
        idleMemory.worked()
    }

    private func sendCounts() {
        guard !counts.isEmpty else { return }
        for (series, counts) in counts { send(.counted(grant: series.grant, rule: series.rule, counts)) }
        counts = [:]
        idleMemory.worked()
    }
}

extension Limits {
    /// The refusals of one caller at one port that are recorded in each period. A scanner must not displace all other records.
    static let requestRecordsMaximum: Int = 100
    static let requestRecordsPeriod: MonotonicTime.Duration = .seconds(10)
    /// The descriptors that may wait for the channel. They can all arrive before the first of their frames.
    static let httpPendingDescriptorsMaximum: Int = 512
}
