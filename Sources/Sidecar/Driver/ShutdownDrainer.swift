// Drains the sidecar after the program has exited: delivers the data that the program's sockets had accepted, and releases
// everything that the next instance needs.
//
// Theory of operation
//
//   start ───▶ stop listening ──▶ measure the backlog ──┬── done, or given up ──▶ stop
//                                        ▲              │
//                                        └──── wait ────┘  if bytes remain: release the state and name, notify the launcher
//
//   `ExitDrainSchedule` decides how long to wait. Sessions, permits and the policy stay in force throughout.

import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

private struct DrainState {
    enum HandoverPhase { case notStarted, started, done }

    var schedule: ExitDrainSchedule
    /// The backlog at the last check.
    var backlog = DrainBacklog()
    /// The connections to other sidecars that still had unacknowledged data at the last check.
    var unconfirmedLinks: Set<LinkID> = []
    /// The close reasons of connections that were lost with data still undelivered.
    var losses: [CloseReason] = []
    /// The bytes still queued in the exited program's sockets, and when they were counted.
    var closingBytes: (count: Int, at: MonotonicTime)?
    /// The deadline for handing the state store's Raft leadership to another replica. Nil until the local replica is told to leave.
    var leadsUntil: MonotonicTime?
    var handover = HandoverPhase.notStarted
    var reportedAt = MonotonicTime(nanoseconds: 0)
}

final class ShutdownDrainer {
    /// How long the sidecar spends delivering the exited program's data before it releases the state store and the workload's
    /// name to the next instance. A shorter delivery is expected to finish before the next instance starts.
    private static let handoverDelay = MonotonicTime.Duration.milliseconds(50)
    private static let leaderTimeout = MonotonicTime.Duration.milliseconds(300)
    /// The minimum interval between counts of the program's closed sockets. Each count scans the kernel's whole connection table,
    /// which takes milliseconds.
    private static let closingBytesInterval = MonotonicTime.Duration.milliseconds(500)

    private let driver: SidecarDriver
    /// The progress of delivering the remaining data, or nil until draining starts, normally when the program exits.
    private var drain: DrainState?

    /// Whether the sidecar has started telling the workload's clients to use other instances.
    private(set) var isLeaving: Bool = false
    /// Whether the sidecar has finished telling its callers that this instance is leaving.
    private var isWithdrawn: Bool = false

    init(_ driver: SidecarDriver) { self.driver = driver }

    var isDraining: Bool { drain != nil }

    /// Whether callers have been redirected to other instances, and their connections have closed.
    var isDrained: Bool { isWithdrawn && !driver.core.hasCallerConnection }

    /// Redirects new callers to other instances. The program's outgoing connections are unaffected.
    func redirectNewCallersToOtherInstances(then done: @escaping () -> Void) {
        if driver.isBeside, !isLeaving { driver.logger.info("sending new callers elsewhere") }
        isLeaving = true
        driver.sessions.announceDeparture { [self] in
            isWithdrawn = true
            done()
        }
    }

    /// Redirects new clients to other instances, then tells the launcher that the program may be stopped. With `--beside`, first
    /// waits for open connections to end, because the sidecar doesn't see the program exit.
    func prepareForProgramStop() {
        if driver.isBeside {
            driver.logger.info("stopping; open connections: \(driver.router.connectionCount)")
        }
        redirectNewCallersToOtherInstances { [self] in notifyLauncherOnceProgramMayStop() }
    }

    private func notifyLauncherOnceProgramMayStop() {
        guard driver.isBeside, driver.router.connectionCount > 0 else { return driver.launcher.send(.left) }
        if !driver.isShuttingDown {
            driver.socketEvents.schedule(after: .milliseconds(20)) { [self] in
                notifyLauncherOnceProgramMayStop()
            }
        }
    }

    /// Starts draining after the program or the launcher has exited, or after a replaced gateway has stopped waiting for its last
    /// clients.
    func startDraining() {
        guard driver.stage != .stopping, drain == nil else { return }
        guard driver.stage == .ready else {
            driver.markStopping()
            return driver.flushAndExit()
        }
        if driver.isBeside, case let count = driver.router.connectionCount, count > 0 {
            // Reset the connections: the program may still be writing, so they must not close as if they were complete.
            driver.logger.warning("resetting the connections that are still open: \(count)")
            return driver.stopImmediately()
        }
        drain = DrainState(
            schedule: ExitDrainSchedule(
                launcherWaits: driver.launcher.protocolLevel >= LaunchProtocolVersion.draining, at: .current()
            ))
        // Process pending socket events first, because the program may have connected, written and exited before the sidecar noticed.
        driver.socketEvents.dispatchPendingEvents()
        driver.sessions.stopListening()
        driver.submitToCore(.programExited)
        driver.router.reportPendingInboundFlowsAsRefused()
        // A gateway (the sidecar that opens a host's published ports) leaves its ports open. The ports belong to the gateway's
        // launcher, and the next gateway may be using them.
        if !driver.isGateway { driver.ports.closeAll() }
        measureBacklogAndAdvanceDrain()
    }

    private func measureBacklogAndAdvanceDrain() {
        guard let http = driver.http else { return measureUserSpaceStackBacklog(adding: DrainBacklog()) }
        // If the HTTP process doesn't respond, assume that it still holds data. Count only its bytes here, because `closeDeliveredFlowsAndMeasureRest`
        // counts its connections.
        http.waitForProcessToCatchUp(measuresBacklog: true) { [self] in
            measureUserSpaceStackBacklog(
                adding: DrainBacklog(
                    connections: 0, bytes: ($0 ?? 1) + (http.ports?.sockets.undeliveredByteCount ?? 0)))
        }
    }

    private func measureUserSpaceStackBacklog(adding httpBacklog: DrainBacklog) {
        guard let stack = driver.tap.stack else { return advanceDrain(childProcessBacklog: httpBacklog) }
        stack.measureBacklog(atMost: .seconds(1)) { [self] backlog in
            // If the user-space stack doesn't respond, assume that it still holds data.
            var total: DrainBacklog = backlog ?? DrainBacklog(connections: 1, bytes: 1)
            total += httpBacklog
            advanceDrain(childProcessBacklog: total)
        }
    }

    private func advanceDrain(childProcessBacklog childBacklog: DrainBacklog) {
        guard driver.stage != .stopping else { return }
        let now = MonotonicTime.current()
        if drain?.leadsUntil == nil {
            // The state store's local replica can leave the other replicas now. The user-space TCP/IP stack has already passed on
            // the program's last connections to the store.
            drain?.leadsUntil = now + Self.leaderTimeout
            driver.replica.tellStateProcessToLeave()
        }
        var backlog: DrainBacklog = childBacklog
        backlog += closeDeliveredFlowsAndMeasureRest()
        backlog += driver.ports.portProxy?.closeDrainedAndMeasureBacklog() ?? DrainBacklog()
        backlog += measureUnacknowledgedSessionData(countsConnections: backlog.connections == 0)
        if backlog.connections > 0 { backlog.bytes += bytesInClosedSockets(at: now) }
        let isLeading: Bool = driver.replica.isLeader && now < drain?.leadsUntil ?? now
        backlog.needsGrace = backlog.needsGrace || isLeading
        drain?.backlog = backlog
        guard let step = drain?.schedule.nextStep(backlog, at: now) else { return }
        switch step {
        case .wait(let pause):
            if backlog.bytes > 0, !isLeading { releaseNameAndStoreToNextInstance(at: now) }
            reportDrainProgress(backlog, at: now)
            driver.socketEvents.schedule(after: pause) { [self] in measureBacklogAndAdvanceDrain() }
        case .done:
            finishDrainAndStopSidecar(undeliveredNotice: nil, resetsConnections: backlog.connections > 0)
        case .giveUp(let cause):
            finishDrainAndStopSidecar(
                undeliveredNotice: cause.undeliveredDataMessage(backlog), resetsConnections: true)
        }
    }

    func abortDrain() { drain?.schedule.shortenAfterInterruption() }

    // MARK: Measuring the backlog

    private func closeDeliveredFlowsAndMeasureRest() -> DrainBacklog {
        var backlog = DrainBacklog()
        for (id, flow) in driver.router.flows {
            // Skip flows that don't end when this program exits: UDP associations, and outside clients of a published port that
            // another workload serves.
            guard let connection = flow as? any TCPFlowHandler,
                !driver.ports.isOutsideClient(driver.core.balancedConnection(servedByUpstream: id) ?? id)
            else {
                backlog.needsGrace = true
                continue
            }
            guard !connection.closeIfFullyDelivered() else { continue }
            backlog += DrainBacklog(connections: 1, bytes: connection.undeliveredByteCount)
        }
        if driver.isGateway, driver.router.closingCount > 0 { backlog.needsGrace = true }
        return backlog
    }

    private func measureUnacknowledgedSessionData(countsConnections: Bool) -> DrainBacklog {
        var backlog = DrainBacklog()
        var unconfirmed: Set<LinkID> = []
        for (id, link) in driver.sessions.links {
            let (bytes, hasSignal) = link.pollUnacknowledgedTraffic()
            // A gateway keeps receiving data from clients outside the mesh. So a gateway doesn't wait for its connections to
            // other sidecars to empty, unless it runs with `--beside`.
            guard bytes > 0, !driver.isGateway || driver.isBeside else {
                backlog.needsGrace = backlog.needsGrace || hasSignal || bytes > 0
                continue
            }
            unconfirmed.insert(id)
            backlog += DrainBacklog(connections: countsConnections ? 1 : 0, bytes: bytes)
        }
        drain?.unconfirmedLinks = unconfirmed
        return backlog
    }

    private func bytesInClosedSockets(at now: MonotonicTime) -> Int {
        guard let state = drain, driver.network != nil else { return 0 }
        let countedAt: MonotonicTime = state.closingBytes?.at ?? state.schedule.startedAt
        guard now - countedAt >= Self.closingBytesInterval,
            let count = driver.program.queuedByteCountAfterProgramExit()
        else {
            return state.closingBytes?.count ?? 0
        }
        drain?.closingBytes = (count, now)
        return count
    }

    // MARK: Handing over to the next instance

    /// Releases the state store's directory and the workload's name. The next instance needs both, and may have a different config.
    private func releaseNameAndStoreToNextInstance(at now: MonotonicTime) {
        guard let state = drain, state.handover == .notStarted,
            driver.launcher.protocolLevel >= LaunchProtocolVersion.draining,
            now - state.schedule.startedAt >= Self.handoverDelay
        else { return }
        drain?.handover = .started
        driver.replica.close()
        driver.identity.reportDrainingToIssuer { [unowned self] in drain?.handover = .done }
    }

    private func reportDrainProgress(_ backlog: DrainBacklog, at now: MonotonicTime) {
        guard let state = drain, state.handover == .done, now - state.reportedAt >= .seconds(1) else {
            return
        }
        drain?.reportedAt = now
        driver.launcher.send(.draining(bytes: UInt64(backlog.bytes)))
    }

    // MARK: Losses

    /// Records a connection that mesh reset while the program's data was still undelivered.
    func recordLossIfFlowWasReset(_ record: FlowRecord) {
        guard driver.stage != .stopping, drain?.backlog.bytes ?? 0 > 0, record.port.protocol == .tcp,
            record.event == .close || record.event == .refused && record.direction == .outbound,
            let reason = record.reason, reason != .finished, reason != .workloadReset
        else { return }
        drain?.losses.append(reason)
    }

    /// Records a data loss if the session on `link` closed with unacknowledged data and no loss has been recorded yet. A clean
    /// shutdown of the peer isn't a loss, because the peer's program can no longer read the data.
    func recordLossIfUnacknowledged(on link: LinkID, closeReason reason: CloseReason) {
        guard drain?.unconfirmedLinks.remove(link) != nil, reason != .shutdown, drain?.losses.isEmpty == true
        else { return }
        drain?.losses.append(reason)
    }

    // MARK: Shutdown

    /// Reports any lost data and stops the sidecar.
    ///
    /// - Parameter resets: true if connections are still open. Those connections are then reset and recorded.
    private func finishDrainAndStopSidecar(undeliveredNotice notice: String?, resetsConnections resets: Bool)
    {
        let losses: [CloseReason] = drain?.losses ?? []
        if !losses.isEmpty {
            let reasons: String = Set(losses.map(\.name)).sorted().joined(separator: ", ")
            reportUndeliveredData(
                "\(losses.count) connection\(losses.count == 1 ? " was" : "s were") reset before the "
                    + "program's last bytes were delivered (\(reasons)); see mesh flows --ended")
        }
        if let notice { reportUndeliveredData(notice) }
        driver.markStopping()
        guard resets else { return stopOnNextLoopIteration() }
        driver.ports.portProxy?.resetAllConnections()
        guard let stack = driver.tap.stack else { return stopOnNextLoopIteration() }
        stack.resetEgressConnections(timeout: .milliseconds(200)) { [self] in stopOnNextLoopIteration() }
    }

    /// Stops the sidecar on the next event loop iteration, so that the port proxy's queued reports are recorded first.
    private func stopOnNextLoopIteration() {
        driver.loop.assumeIsolated().execute { [self] in driver.stopImmediately() }
    }

    private func reportUndeliveredData(_ text: String) {
        driver.logger.warning("\(text)")
        // Launchers of earlier releases don't know the `undelivered` message, so send them the text as a `refused` message
        // instead. Those launchers print the text only if there is a terminal.
        driver.launcher.send(
            driver.launcher.protocolLevel >= LaunchProtocolVersion.draining
                ? .undelivered(text) : .refused(text))
    }
}
