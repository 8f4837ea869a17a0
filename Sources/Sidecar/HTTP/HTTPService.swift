// The sidecar's side of its HTTP ports. It exists only if `serves` has such a port.
//
// Theory of operation
//
//       flow, or client of the port proxy ──▶ loopback pair ──▶ mesh-sidecar http ──▶ program
//
//   The sidecar connects to the program as for any port, hands that socket to the process, and continues with one end of a pair
//   in its place. Permits, cuts and records therefore work as for any flow. No connection reaches the program without the process.

import Glibc
import Identity
import Logging
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class HTTPService {
    private struct Subject: Hashable {
        let peer: WorkloadName
        let port: ServicePort
    }

    /// Nil until the workload's network exists.
    private(set) var pairs: LoopbackPairs?
    /// Nil until the current process has confined itself.
    private(set) var processID: pid_t?
    private(set) var restarts: Int = 0
    private(set) var metrics = RequestMetrics()

    private let driver: Driver
    /// Nil between two processes.
    private var channel: HTTPChannel?
    /// The grants that the current process has, by their numbers.
    private var grants: [(subject: Subject, grant: RequestGrant)] = []
    private var numbers: [Subject: Int] = [:]
    /// The pending `sync` calls, by their position on the channel.
    private var waiting: [Int: (Int?) -> Void] = [:]
    private var syncsSent: Int = 0
    private var syncsAnswered: Int = 0
    private var failure: String?
    private var startedAt: MonotonicTime = .current()

    init(_ driver: Driver) { self.driver = driver }

    // MARK: The process

    func start() {
        startedAt = .current()
        do throws(SystemError) {
            guard let (own, theirs) = Socket.pair(isBlocking: true) else { throw SystemError("socketpair") }
            defer { close(theirs) }
            channel = try HTTPChannel(
                ChildChannel(descriptor: own), events: driver.socketEvents,
                receive: { [self] in try handle(HTTPReport($0)) }, ended: { [self] in processEnded() })
            driver.launcher.send(.startHTTP, [theirs, STDERR_FILENO])
        } catch {
            failure = "\(error)"
            processEnded()
        }
    }

    func attach(_ network: SidecarNetwork) {
        do {
            pairs = try LoopbackPairs(
                sockets: driver.sockets, kind: network.datapath == .veth ? .meshTCP : .workloadTCP)
        } catch {
            driver.fail("cannot serve http ports: \(error)")
        }
    }

    private func processEnded() {
        (channel, processID, grants, numbers) = (nil, nil, [], [:])
        while syncsAnswered < syncsSent { answerSync(backlog: 0) }
        guard !driver.isShuttingDown else { return }
        driver.fail(
            "the process that serves http ports has exited" + (failure.take().map { ": \($0)" } ?? ""))
        restarts += 1
        let isRepeated: Bool = restarts > 1 && MonotonicTime.current() - startedAt < .seconds(1)
        driver.socketEvents.later(after: .milliseconds(isRepeated ? 500 : 10)) { [self] in start() }
    }

    private func handle(_ report: HTTPReport) throws(ChildChannel.Malformed) {
        switch report {
        case .started(let version, let process):
            guard version == HTTPReport.version else {
                // The launcher replaces this sidecar with the installed one.
                driver.fail("the installed mesh-sidecar is a different release from the running sidecar")
                exit(1)
            }
            processID = process
            driver.becomeReadyIfPossible()
        case .failed(let reason): failure = reason
        case .counted(let number, let rule, let counts):
            guard grants.indices.contains(number) else { throw ChildChannel.Malformed() }
            metrics.add(
                counts, peer: grants[number].grant.caller, port: grants[number].subject.port.port, rule: rule)
        case .refused(let origin, let request, let refusal):
            guard grants.indices.contains(origin.grant) else { throw ChildChannel.Malformed() }
            let subject: Subject = grants[origin.grant].subject
            let refused = RefusedRequest(
                peer: subject.peer, source: origin.source, port: subject.port, request: request,
                refusal: refusal)
            let flow: FlowHandle? =
                if case .flow(let number) = origin.id { FlowHandle(number: number) } else { nil }
            driver.feed(.requestRefused(refused, on: flow))
        case .revoked(.flow(let number)): driver.feed(.requestRevoked(FlowHandle(number: number)))
        case .revoked(.published(let number)): driver.ports.portProxy?.revoke(number)
        case .synced(let backlog):
            guard syncsAnswered < syncsSent else { throw ChildChannel.Malformed() }
            answerSync(backlog: Int(backlog))
        }
    }

    // MARK: Connections

    /// Takes a flow's connection to the program, and returns the socket to use instead; nil if the flow must be refused.
    func intercept(_ program: Int32, of flow: FlowHandle) -> Int32? {
        guard let origin = driver.core.origin(of: flow), let pair = pairs?.make() else {
            Socket.abort(program)
            return nil
        }
        let subject = Subject(peer: origin.peer, port: origin.port)
        if connect(.flow(flow.number), subject, from: origin.source, [pair.process, program]) {
            return pair.sidecar
        }
        Socket.abort(pair.sidecar)
        return nil
    }

    func handle(_ event: PortProxyHTTP.Event) {
        switch event {
        case .cut(let number): abort(.published(number))
        case .connected(let number, let client, let target, let sockets):
            guard let port = driver.core.configuration.httpPort(leadingTo: target) else {
                return sockets.forEach(Socket.abort)
            }
            _ = connect(.published(number), Subject(peer: .outsideClients, port: port), from: client, sockets)
        }
    }

    /// Resets the sockets and returns false if the process is down or isn't keeping up.
    private func connect(
        _ id: HTTPConnectionID, _ subject: Subject, from source: Endpoint, _ sockets: [Int32]
    ) -> Bool {
        if let channel, channel.frames.leaving.count >= 32 { channel.flush() }
        guard let channel, channel.frames.leaving.count < Limits.httpPendingDescriptorsMaximum else {
            driver.counters.refusedConnections += 1
            sockets.forEach(Socket.abort)
            return false
        }
        let number: Int = numbers[subject] ?? grants.count
        if number == grants.count {
            numbers[subject] = number
            grants.append((subject, grant(for: subject)))
            channel.send(HTTPCommand.grant(number, grants[number].grant).frame)
        }
        channel.send(
            HTTPCommand.connect(HTTPOrigin(id: id, grant: number, source: source)).frame, descriptors: sockets
        )
        return true
    }

    func abort(_ id: HTTPConnectionID) {
        channel?.send(HTTPCommand.abort(id).frame)
        channel?.flush()
    }

    // MARK: Rules

    private func grant(for subject: Subject) -> RequestGrant {
        RequestGrant(for: subject.peer, at: subject.port, of: driver.core.configuration)
    }

    /// Sends the grants that a new configuration has changed.
    func updateGrants() {
        for number in grants.indices {
            let grant: RequestGrant = grant(for: grants[number].subject)
            guard grant != grants[number].grant else { continue }
            grants[number].grant = grant
            channel?.send(HTTPCommand.grant(number, grant).frame)
        }
    }

    // MARK: Waiting for the process

    /// Calls `completion` once the process has handled all earlier commands and reported its counts. The argument is the number of
    /// bytes that the process still holds for callers, if measured; nil if the process doesn't respond in time.
    func sync(measuresBacklog: Bool = false, _ completion: @escaping (Int?) -> Void) {
        guard let channel else { return completion(0) }
        let position: Int = syncsSent
        syncsSent += 1
        waiting[position] = completion
        channel.send(HTTPCommand.sync(measuresBacklog: measuresBacklog).frame)
        driver.socketEvents.later(after: .milliseconds(500)) { [self] in
            waiting.removeValue(forKey: position)?(nil)
        }
    }

    private func answerSync(backlog: Int) {
        syncsAnswered += 1
        waiting.removeValue(forKey: syncsAnswered - 1)?(backlog)
    }
}
