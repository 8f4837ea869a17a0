// After the program's exit: delivers the bytes that its sockets had accepted, and frees everything that a
// successor needs.
//
// Theory of operation
//
//   start ───▶ stop listening ──▶ measure the backlog ──┬── done, or given up ──▶ stop
//                                        ▲              │
//                                        └──── wait ────┘  with bytes left: release the state and the name, tell the launcher
//
//   `DrainSchedule` decides how long to wait. Sessions, permits and the policy stay in force throughout.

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
    enum Handover { case notStarted, started, done }

    var schedule: DrainSchedule
    /// The backlog at the last check.
    var backlog = DrainBacklog()
    /// The links whose peers hadn't received everything at the last check.
    var unconfirmedLinks: Set<LinkID> = []
    /// The reasons of the connections that were lost while bytes were left.
    var losses: [CloseReason] = []
    /// The bytes in the exited program's own sockets, and when they were counted.
    var closingBytes: (count: Int, at: MonotonicTime)?
    /// The deadline for a leadership transfer, or nil until the replica starts leaving.
    var leadsUntil: MonotonicTime?
    var handover = Handover.notStarted
    var reportedAt = MonotonicTime(nanoseconds: 0)
}

final class Drainer {
    /// A shorter drain ends before a successor could start.
    private static let handoverDelay = MonotonicTime.Duration.milliseconds(50)
    private static let leaderTimeout = MonotonicTime.Duration.milliseconds(300)
    /// Counting the program's closed sockets walks the kernel's table of all connections, which takes
    /// milliseconds.
    private static let closingBytesInterval = MonotonicTime.Duration.milliseconds(500)

    private let driver: Driver
    /// Set once the program has exited.
    private var drain: DrainState?

    /// Whether callers have been told to go elsewhere.
    private(set) var isLeaving: Bool = false
    /// Whether all callers have confirmed that.
    private var isWithdrawn: Bool = false

    init(_ driver: Driver) { self.driver = driver }

    var isDraining: Bool { drain != nil }

    /// Whether callers have been sent elsewhere, and their connections have ended.
    var isDrained: Bool { isWithdrawn && !driver.core.hasCallerConnection }

    /// Sends new callers elsewhere. The program's own calls continue.
    func withdraw(then done: @escaping () -> Void) {
        if driver.isBeside, !isLeaving { driver.logger.info("sending new callers elsewhere") }
        isLeaving = true
        driver.sessions.leave { [self] in
            isWithdrawn = true
            done()
        }
    }

    /// Sends new callers elsewhere before a stop. With `--beside` no exit of the program follows, so open connections are awaited here.
    func leave() {
        if driver.isBeside {
            driver.logger.info("stopping; open connections: \(driver.router.connectionCount)")
        }
        withdraw { [self] in reportLeft() }
    }

    private func reportLeft() {
        guard driver.isBeside, driver.router.connectionCount > 0 else { return driver.launcher.send(.left) }
        if !driver.isShuttingDown {
            driver.socketEvents.later(after: .milliseconds(20)) { [self] in reportLeft() }
        }
    }

    /// Starts draining after the program or the launcher has exited.
    func start() {
        guard driver.stage != .stopping, drain == nil else { return }
        guard driver.stage == .ready else {
            driver.markStopping()
            return driver.flushAndExit()
        }
        if driver.isBeside, case let count = driver.router.connectionCount, count > 0 {
            // The program may still be writing, so these connections must not end as if they were complete.
            driver.logger.warning("resetting the connections that are still open: \(count)")
            return driver.stopImmediately()
        }
        drain = DrainState(
            schedule: DrainSchedule(
                launcherWaits: driver.launcher.protocolLevel >= LaunchProtocolLevel.draining, at: .current()))
        // A program may have connected, written and exited before this process saw any of it.
        driver.socketEvents.catchUp()
        driver.sessions.stopListening()
        driver.feed(.programExited)
        driver.router.failPendingDeliveries()
        // A gateway's ports belong to its launcher, and the next gateway may be using them.
        if !driver.isGateway { driver.ports.closeAll() }
        measure()
    }

    private func measure() {
        guard let http = driver.http else { return measureStack(adding: DrainBacklog()) }
        // An unresponsive process may still hold data. Its connections are counted with their flows.
        http.sync(measuresBacklog: true) { [self] in
            measureStack(
                adding: DrainBacklog(
                    connections: 0, bytes: ($0 ?? 1) + (http.ports?.sockets.undeliveredByteCount ?? 0)))
        }
    }

    private func measureStack(adding httpBacklog: DrainBacklog) {
        guard let stack = driver.tap.stack else { return decide(httpBacklog) }
        stack.settle(atMost: .seconds(1)) { [self] backlog in
            // An unresponsive stack may still hold data.
            var total: DrainBacklog = backlog ?? DrainBacklog(connections: 1, bytes: 1)
            total += httpBacklog
            decide(total)
        }
    }

    private func decide(_ childBacklog: DrainBacklog) {
        guard driver.stage != .stopping else { return }
        let now = MonotonicTime.current()
        if drain?.leadsUntil == nil {
            // The stack has handed over the program's last connections to the state by now.
            drain?.leadsUntil = now + Self.leaderTimeout
            driver.replica.leave()
        }
        var backlog: DrainBacklog = childBacklog
        backlog += flowBacklog()
        backlog += driver.ports.portProxy?.finishDelivered() ?? DrainBacklog()
        backlog += linkBacklog(countsConnections: backlog.connections == 0)
        if backlog.connections > 0 { backlog.bytes += closingBytes(at: now) }
        let isLeading: Bool = driver.replica.isLeader && now < drain?.leadsUntil ?? now
        backlog.needsGrace = backlog.needsGrace || isLeading
        drain?.backlog = backlog
        guard let step = drain?.schedule.step(backlog, at: now) else { return }
        switch step {
        case .wait(let pause):
            if backlog.bytes > 0, !isLeading { releaseForSuccessor(at: now) }
            report(backlog, at: now)
            driver.socketEvents.later(after: pause) { [self] in measure() }
        case .done: finish(notice: nil, resets: backlog.connections > 0)
        case .giveUp(let cause): finish(notice: cause.message(backlog), resets: true)
        }
    }

    func interrupt() { drain?.schedule.interrupt() }

    // MARK: The backlog

    private func flowBacklog() -> DrainBacklog {
        var backlog = DrainBacklog()
        for (id, flow) in driver.router.flows {
            // An outside client of another workload doesn't end with this program.
            guard let connection = flow as? any ConnectionFlow,
                !driver.ports.isClient(driver.core.balancedConnection(of: id) ?? id)
            else {
                backlog.needsGrace = true
                continue
            }
            guard !connection.finishIfDelivered() else { continue }
            backlog += DrainBacklog(connections: 1, bytes: connection.undeliveredByteCount)
        }
        if driver.isGateway, driver.router.closingCount > 0 { backlog.needsGrace = true }
        return backlog
    }

    private func linkBacklog(countsConnections: Bool) -> DrainBacklog {
        var backlog = DrainBacklog()
        var unconfirmed: Set<LinkID> = []
        for (id, link) in driver.sessions.links {
            let (bytes, hasSignal) = link.checkReceipts()
            // A gateway's clients keep sending, so its links would never be empty.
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

    private func closingBytes(at now: MonotonicTime) -> Int {
        guard let state = drain, driver.network != nil else { return 0 }
        let countedAt: MonotonicTime = state.closingBytes?.at ?? state.schedule.startedAt
        guard now - countedAt >= Self.closingBytesInterval, let count = driver.program.closingByteCount()
        else {
            return state.closingBytes?.count ?? 0
        }
        drain?.closingBytes = (count, now)
        return count
    }

    // MARK: The successor

    /// Releases the state's directory and the workload's name, which the next instance may need with another
    /// config.
    private func releaseForSuccessor(at now: MonotonicTime) {
        guard let state = drain, state.handover == .notStarted,
            driver.launcher.protocolLevel >= LaunchProtocolLevel.draining,
            now - state.schedule.startedAt >= Self.handoverDelay
        else { return }
        drain?.handover = .started
        driver.replica.close()
        driver.identity.reportDraining { [unowned self] in drain?.handover = .done }
    }

    private func report(_ backlog: DrainBacklog, at now: MonotonicTime) {
        guard let state = drain, state.handover == .done, now - state.reportedAt >= .seconds(1) else {
            return
        }
        drain?.reportedAt = now
        driver.launcher.send(.draining(bytes: UInt64(backlog.bytes)))
    }

    // MARK: Losses

    /// Notes a connection that was reset by mesh while the program's bytes were still on their way.
    func recordLoss(_ record: FlowRecord) {
        guard driver.stage != .stopping, drain?.backlog.bytes ?? 0 > 0, record.port.protocol == .tcp,
            record.event == .close || record.event == .refused && record.direction == .outbound,
            let reason = record.reason, reason != .finished, reason != .workloadReset
        else { return }
        drain?.losses.append(reason)
    }

    /// Records a session that closed with unconfirmed bytes. After a clean shutdown, the peer has everything
    /// that its program could still read.
    func recordLoss(of link: LinkID, _ reason: CloseReason) {
        guard drain?.unconfirmedLinks.remove(link) != nil, reason != .shutdown, drain?.losses.isEmpty == true
        else { return }
        drain?.losses.append(reason)
    }

    // MARK: Shutdown

    /// - Parameter resets: whether connections are left, which are reset and recorded.
    private func finish(notice: String?, resets: Bool) {
        let losses: [CloseReason] = drain?.losses ?? []
        if !losses.isEmpty {
            let reasons: String = Set(losses.map(\.name)).sorted().joined(separator: ", ")
            report(
                undelivered:
                    "\(losses.count) connection\(losses.count == 1 ? " was" : "s were") reset before the "
                    + "program's last bytes were delivered (\(reasons)); see mesh flows --ended")
        }
        if let notice { report(undelivered: notice) }
        driver.markStopping()
        guard resets else { return stopAfterReports() }
        driver.ports.portProxy?.resetAll()
        guard let stack = driver.tap.stack else { return stopAfterReports() }
        stack.abandon(atMost: .milliseconds(200)) { [self] in stopAfterReports() }
    }

    /// The port proxy's last reports are queued on the event loop, and have to reach the records.
    private func stopAfterReports() {
        driver.loop.assumeIsolated().execute { [self] in driver.stopImmediately() }
    }

    private func report(undelivered text: String) {
        driver.logger.warning("\(text)")
        // An earlier launcher prints only refusals, and only on a terminal.
        driver.launcher.send(
            driver.launcher.protocolLevel >= LaunchProtocolLevel.draining
                ? .undelivered(text) : .refused(text))
    }
}
