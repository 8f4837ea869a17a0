// The sidecar's interface to its HTTP process. It exists only if the workload serves an HTTP port or has called one.
//
// Theory of operation
//
//       as callee:   flow ◀──▶ mesh-sidecar http ◀──▶ socket to the program                 (`HTTPInspectionRouter`)
//       as caller:   the program's socket ◀──▶ mesh-sidecar http ◀──▶ flows to instances    (`LoadBalancedConnections`)
//
//   The sidecar owns all sockets, and passes their data to the process as streams on one channel. So authorization, revocation
//   and flow records work as for any other flow.

import Glibc
import Identity
import Logging
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class HTTPProcessController: HTTPChannelDelegate {
    /// The inspection of the workload's own HTTP ports, or nil if it serves none.
    private(set) var ports: HTTPInspectionRouter?
    private(set) lazy var balanced = LoadBalancedConnections(driver, self)
    /// The streams to the HTTP process, or nil while no process is running.
    private(set) var link: HTTPProcessStreamMultiplexer?
    /// The PID of the HTTP process, or nil until it has entered its sandbox.
    private(set) var processID: pid_t?
    private(set) var restarts: Int = 0
    private(set) var retries: UInt64 = 0
    private(set) var expiredCount: UInt64 = 0

    private let driver: SidecarDriver
    private var channel: HTTPProcessChannel?
    /// The completion handlers of pending `sync` calls, keyed by sequence number.
    private var waiting: [Int: (Int?) -> Void] = [:]
    private var syncsSent: Int = 0
    private var syncsAnswered: Int = 0
    private var failure: String?
    private var startedAt: MonotonicTime = .current()

    /// How long outbound connections wait for the HTTP process to start before they proceed without it.
    private static let startTimeout: MonotonicTime.Duration = .seconds(3)

    init(_ driver: SidecarDriver) {
        self.driver = driver
        if !driver.core.configuration.httpPorts.isEmpty { ports = HTTPInspectionRouter(driver, self) }
    }

    // MARK: Process lifecycle

    /// Asks the launcher to start the HTTP process, unless it is already running.
    func startProcess() {
        guard channel == nil else { return }
        startedAt = .current()
        do throws(SystemError) {
            guard let (own, theirs) = Socket.pair(isBlocking: true) else { throw SystemError("socketpair") }
            defer { close(theirs) }
            channel = try HTTPProcessChannel(own, events: driver.socketEvents, delegate: self)
            link = channel.map { HTTPProcessStreamMultiplexer($0) }
            driver.launcher.send(.startHTTP, [theirs, STDERR_FILENO])
        } catch {
            failure = "\(error)"
            return channelEnded()
        }
        driver.socketEvents.schedule(after: Self.startTimeout) { [self, weak channel] in
            if channel != nil, channel === self.channel, processID == nil {
                driver.reportBalancerState(.unavailable)
            }
        }
    }

    func channelEnded() {
        let hadStarted: Bool = processID.take() != nil
        channel = nil
        driver.reportBalancerState(hadStarted ? .stopped : .unavailable)
        link.take()?.close()
        ports?.clearSentRequestPermissions()
        balanced.releaseAllConnections()
        while syncsAnswered < syncsSent { completeOldestSyncRequest(backlog: 0) }
        guard !driver.isShuttingDown else { return }
        restarts += 1
        let reason: String = failure.take().map { ": \($0)" } ?? ""
        guard ports != nil else {
            guard !hadStarted else {
                return driver.logger.error("the process that balances requests has exited\(reason)")
            }
            driver.logger.warning(
                "balancing by connection for a minute, because the HTTP process cannot start\(reason)")
            return driver.socketEvents.schedule(after: .seconds(60)) { [self] in
                driver.reportBalancerState(.stopped)
            }
        }
        driver.logErrorAndFailStartup("the process that serves http ports has exited" + reason)
        let isRepeated: Bool = restarts > 1 && MonotonicTime.current() - startedAt < .seconds(1)
        driver.socketEvents.schedule(after: .milliseconds(isRepeated ? 500 : 10)) { [self] in startProcess() }
    }

    func send(_ command: HTTPProcessCommand) { channel?.send(.message(command.encoded)) }

    func releaseUnusedBuffers() { channel?.releaseUnusedBuffers() }

    // MARK: Reports

    func receive(_ frame: HTTPProcessFrame) throws {
        if case .message(let bytes) = frame {
            try handle(HTTPProcessToSidecarMessage(bytes))
        } else {
            link?.receive(frame)
        }
    }

    func didReceiveFrameBatch() { link?.finishReceivedBatch() }

    private func handle(_ report: HTTPProcessToSidecarMessage) throws(HTTPProcessFrame.MalformedFrameError) {
        switch report {
        case .started(HTTPProcessToSidecarMessage.version, let process):
            processID = process
            driver.reportBalancerState(.running)
            driver.reportReadyIfStartupComplete()
        case .started:
            let problem: String = "the installed mesh-sidecar is a different release from the running sidecar"
            failure = problem
            guard ports != nil else { throw HTTPProcessFrame.MalformedFrameError() }
            // The HTTP process runs the installed release, which differs from this sidecar's. Exit, so that the launcher starts a
            // new sidecar from the installed release too.
            driver.logErrorAndFailStartup(problem)
            exit(1)
        case .failed(let reason): failure = reason
        case .counted(let grant, let rule, let counts):
            try ports?.addRequestCounts(counts, permissionsIndex: grant, rule: rule)
        case .refused(let origin, let request, let refusal, let isEnforced):
            try ports?.recordRefusedRequest(refusal, request: request, from: origin, isEnforced: isEnforced)
        case .revoked(.flow(let number)): driver.submitToCore(.requestRevoked(FlowHandle(number: number)))
        case .revoked(.published(let number)): driver.ports.portProxy?.revokeConnection(number: number)
        case .synced(let backlog):
            guard syncsAnswered < syncsSent else { throw HTTPProcessFrame.MalformedFrameError() }
            completeOldestSyncRequest(backlog: Int(backlog))
        case .open(let stream, let connection, let preferred):
            try balanced.openFlowToCallee(
                StreamID(number: stream), for: StreamID(number: connection), preferredSession: preferred)
        case .released(let connection): balanced.handleReleaseByHTTPProcess(StreamID(number: connection))
        case .summary(let summary, let route):
            driver.submitToCore(.balancing(.summary(summary, route: route)))
        case .retried(let count): retries &+= count
        case .expired(let connection, let request, let reason):
            expiredCount += 1
            if let connection {
                balanced.reportRequestTimeout(of: request, reason: reason, on: StreamID(number: connection))
            }
        }
    }

    // MARK: Synchronizing with the HTTP process

    /// Calls `completion` once the HTTP process has handled all earlier frames and reported its counters.
    ///
    /// `completion` receives the backlog: the number of the program's bytes that the HTTP process still holds. The backlog is 0
    /// unless `measuresBacklog` is set, and nil if the HTTP process doesn't respond in time.
    func waitForProcessToCatchUp(measuresBacklog: Bool = false, _ completion: @escaping (Int?) -> Void) {
        guard processID != nil else { return completion(0) }
        let position: Int = syncsSent
        syncsSent += 1
        waiting[position] = completion
        send(.sync(measuresBacklog: measuresBacklog))
        driver.socketEvents.schedule(after: .milliseconds(500)) { [self] in
            waiting.removeValue(forKey: position)?(nil)
        }
    }

    private func completeOldestSyncRequest(backlog: Int) {
        syncsAnswered += 1
        waiting.removeValue(forKey: syncsAnswered - 1)?(backlog)
    }
}
