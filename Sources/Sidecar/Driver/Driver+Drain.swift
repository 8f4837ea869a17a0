// After the program's exit: delivers the bytes that its sockets had accepted, and frees everything that a successor needs.
//
// Theory of operation
//
//   finish ──▶ stop listening ──▶ measure the backlog ──┬── done, or given up ──▶ stop
//                                        ▲              │
//                                        └──── wait ────┘  with bytes left: release the state and the name, tell the launcher
//
//   `DrainSchedule` decides how long to wait. Sessions, permits and the policy stay in force throughout.

import CLinuxShims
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

struct DrainState {
    fileprivate enum Handover { case notStarted, started, done }

    var schedule: DrainSchedule
    /// The backlog at the last check.
    fileprivate var backlog = DrainBacklog()
    /// The links whose peers hadn't received everything at the last check.
    fileprivate var unconfirmedLinks: Set<LinkID> = []
    /// The reasons of the connections that were lost while bytes were left.
    fileprivate var losses: [CloseReason] = []
    /// The bytes in the exited program's own sockets, and when they were counted.
    fileprivate var closingBytes: (count: Int, at: MonotonicTime)?
    /// Until then a leader may hand over; nil before the state was told to leave.
    fileprivate var leadsUntil: MonotonicTime?
    fileprivate var handover = Handover.notStarted
    fileprivate var reportedAt = MonotonicTime(nanoseconds: 0)
}

extension Driver {
    /// A shorter drain ends before a successor could start.
    private static let handoverDelay = MonotonicTime.Duration.milliseconds(50)
    private static let leaderTimeout = MonotonicTime.Duration.milliseconds(300)
    /// Counting the program's closed sockets walks the kernel's table of all connections, which takes milliseconds.
    private static let closingBytesInterval = MonotonicTime.Duration.milliseconds(500)

    /// The program has exited, or the launcher is gone.
    func finish() {
        guard stage != .stopping, drain == nil else { return }
        guard stage == .ready else {
            stage = .stopping
            return stopped()
        }
        drain = DrainState(
            schedule: DrainSchedule(
                launcherWaits: launcherSpeech >= LaunchProtocolLevel.draining, at: .current()))
        // A program may have connected, written and exited before this process saw any of it.
        socketEvents.catchUp()
        peerListener?.close()
        feed(.programExited)
        for id in deliveries.keys.sorted() { feed(.deliveryFailed(id, .workloadRefused)) }
        // A gateway's ports belong to its launcher, and the next gateway may be using them.
        if !isGateway { closePublishedPorts() }
        measure()
    }

    private func measure() {
        guard let stack else { return decide(DrainBacklog()) }
        stack.settle(atMost: .seconds(1)) { [self] backlog in
            // A stack that doesn't answer may hold anything.
            decide(backlog ?? DrainBacklog(connections: 1, bytes: 1))
        }
    }

    private func decide(_ stackBacklog: DrainBacklog) {
        guard stage != .stopping else { return }
        let now = MonotonicTime.current()
        if drain?.leadsUntil == nil {
            // The stack has handed over the program's last connections to the state by now.
            drain?.leadsUntil = now + Driver.leaderTimeout
            leaveState()
        }
        var backlog: DrainBacklog = stackBacklog
        backlog += flowBacklog()
        backlog += portProxy?.finishDelivered() ?? DrainBacklog()
        backlog += linkBacklog(countsConnections: backlog.connections == 0)
        if backlog.connections > 0 { backlog.bytes += closingBytes(at: now) }
        let isLeading: Bool = leadsState && now < drain?.leadsUntil ?? now
        backlog.needsGrace = backlog.needsGrace || isLeading
        drain?.backlog = backlog
        guard let step = drain?.schedule.step(backlog, at: now) else { return }
        switch step {
        case .wait(let pause):
            if backlog.bytes > 0, !isLeading { releaseForSuccessor(at: now) }
            report(backlog, at: now)
            socketEvents.later(after: pause) { [self] in measure() }
        case .done: endDrain(notice: nil, resets: backlog.connections > 0)
        case .giveUp(let cause): endDrain(notice: cause.message(backlog), resets: true)
        }
    }

    // MARK: The backlog

    private func flowBacklog() -> DrainBacklog {
        var backlog = DrainBacklog()
        for (id, flow) in flows {
            // An outside client of another workload doesn't end with this program.
            guard let connection = flow as? any ConnectionFlow, clients[id] == nil else {
                backlog.needsGrace = true
                continue
            }
            guard !connection.finishIfDelivered() else { continue }
            backlog += DrainBacklog(connections: 1, bytes: connection.undeliveredByteCount)
        }
        if isGateway, closingCount > 0 { backlog.needsGrace = true }
        return backlog
    }

    private func linkBacklog(countsConnections: Bool) -> DrainBacklog {
        var backlog = DrainBacklog()
        var unconfirmed: Set<LinkID> = []
        for (id, link) in links {
            let (bytes, hasSignal) = link.checkReceipts()
            // A gateway's clients keep sending, so its links would never be empty.
            guard bytes > 0, !isGateway else {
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
        guard let state = drain, network != nil else { return 0 }
        let countedAt: MonotonicTime = state.closingBytes?.at ?? state.schedule.startedAt
        guard now - countedAt >= Driver.closingBytesInterval, let socket = try? diagnosisSocket() else {
            return state.closingBytes?.count ?? 0
        }
        let count = Int(clamping: mesh_closing_bytes(socket))
        drain?.closingBytes = (count, now)
        return count
    }

    // MARK: The successor

    /// Releases the state's directory and the workload's name, which the next instance may need with another config.
    private func releaseForSuccessor(at now: MonotonicTime) {
        guard let state = drain, state.handover == .notStarted,
            launcherSpeech >= LaunchProtocolLevel.draining,
            now - state.schedule.startedAt >= Driver.handoverDelay
        else { return }
        drain?.handover = .started
        closeState()
        let key = SigningKeyPair(seed: .random())
        // The request only tells the issuer that this instance drains. Its current certificate stays in use.
        issuer.request(
            request(X25519KeyPair(secret: .random()), key, joins: true), signedBy: key, timeout: .seconds(1)
        ) { [unowned self] _ in drain?.handover = .done }
    }

    private func report(_ backlog: DrainBacklog, at now: MonotonicTime) {
        guard let state = drain, state.handover == .done, now - state.reportedAt >= .seconds(1) else {
            return
        }
        drain?.reportedAt = now
        tellLauncher(.draining(bytes: UInt64(backlog.bytes)))
    }

    // MARK: Losses

    /// Notes a connection that was reset by mesh while the program's bytes were still on their way.
    func noteLoss(_ record: FlowRecord) {
        guard stage != .stopping, drain?.backlog.bytes ?? 0 > 0, record.port.protocol == .tcp,
            record.event == .close || record.event == .refused && record.direction == .outbound,
            let reason = record.reason, reason != .finished, reason != .workloadReset
        else { return }
        drain?.losses.append(reason)
    }

    /// A peer that ends its session in order has received everything that its program could still read.
    func noteLoss(of link: LinkID, _ reason: CloseReason) {
        guard drain?.unconfirmedLinks.remove(link) != nil, reason != .shutdown, drain?.losses.isEmpty == true
        else { return }
        drain?.losses.append(reason)
    }

    // MARK: The end

    /// - Parameter resets: whether connections are left, which are reset and recorded.
    private func endDrain(notice: String?, resets: Bool) {
        let losses: [CloseReason] = drain?.losses ?? []
        if !losses.isEmpty {
            let reasons: String = Set(losses.map(\.name)).sorted().joined(separator: ", ")
            tell(
                undelivered:
                    "\(losses.count) connection\(losses.count == 1 ? " was" : "s were") reset before the "
                    + "program's last bytes were delivered (\(reasons)); see mesh flows --ended")
        }
        if let notice { tell(undelivered: notice) }
        stage = .stopping
        guard resets else { return stopAfterReports() }
        portProxy?.resetAll()
        guard let stack else { return stopAfterReports() }
        stack.abandon(atMost: .milliseconds(200)) { [self] in stopAfterReports() }
    }

    /// The port proxy's last reports are queued on the event loop, and have to reach the records.
    private func stopAfterReports() { loop.assumeIsolated().execute { [self] in stopAtOnce() } }

    private func tell(undelivered text: String) {
        logger.warning("\(text)")
        // An earlier launcher prints only refusals, and only on a terminal.
        tellLauncher(launcherSpeech >= LaunchProtocolLevel.draining ? .undelivered(text) : .refused(text))
    }
}
