// Handles `/replace`, which stops this sidecar so that its launcher can start the currently installed executable.
//
// Theory of operation
//
//   leave load balancing ──► callers' connections close ──► stop accepting ──► last requests finish ──► exit
//
//   The launcher holds the listeners open, so new connections wait in their backlogs. A gateway normally hands over instead: it
//   stops accepting, the launcher starts its successor alongside it, and it exits when its last client disconnects or after
//   24 hours.

import Glibc
import Logging
import NIOCore
import Primitives
import SidecarLogic
import Transport
import Workloads

final class SidecarReplacementHandler {
    /// The grace period for in-flight requests and for transferring the state store's leadership. New connections queue meanwhile.
    private static let lastRequestsDuration = TimeAmount.milliseconds(300)
    private static let gatewayDrainDuration = TimeAmount.hours(24)

    private let driver: SidecarDriver
    /// Whether a replacement is in progress.
    private var isReplacing = false

    init(_ driver: SidecarDriver) { self.driver = driver }

    private var supportsHandover: Bool {
        driver.isGateway && !driver.isBeside
            && driver.launcher.protocolLevel >= LaunchProtocolVersion.handingOver
    }

    /// Handles `GET /replace`, which returns the information needed to plan a replacement.
    func reportReplacementInfo(_ answer: @escaping (AdminResponse) -> Void) {
        func complete(_ role: String?) {
            answer(
                .json {
                    $0.member("hands_over", supportsHandover)
                    $0.member(
                        "keeps_listeners", driver.launcher.protocolLevel >= LaunchProtocolVersion.keeping)
                    $0.member("withheld", driver.core.isHiddenUntilReady)
                    $0.member("role", role)
                })
        }
        guard let state = driver.replica.state, driver.replica.isStrong else { return complete(nil) }
        state.queryReplicaRole(completion: complete)
    }

    /// Handles `POST /replace`, which starts the replacement. The body is the drain timeout for callers' connections, in seconds.
    func startReplacement(_ body: [UInt8]) -> AdminResponse {
        guard let seconds = UInt16(String(decoding: body, as: UTF8.self)) else {
            return .text(400, "request body must be a number of seconds from 0 to 65535")
        }
        guard !isReplacing, !driver.isShuttingDown else { return .text(200, "ending") }
        isReplacing = true
        driver.logger.info("handing over to a replacement sidecar")
        let deadline = NIODeadline.now() + .seconds(Int64(seconds))
        // Defer the work, so that it runs after the response has been sent.
        driver.loop.assumeIsolated().scheduleTask(in: .milliseconds(1)) { [self] in
            guard !supportsHandover else { return handOverToNewGateway() }
            driver.sessions.announceDeparture { [self] in
                waitForCondition(
                    until: deadline, isMet: { [self] in !driver.core.hasCallerConnection }, then: drainAndStop
                )
            }
        }
        return .text(200, "ending")
    }

    private func drainAndStop() {
        driver.dials.leaveListenersToNextSidecar()
        driver.ports.stopAccepting()
        // Tell the state store that its replica is leaving only if the store is strongly consistent. An eventually consistent
        // replica restarts under the same name.
        if driver.replica.isStrong { driver.replica.tellStateProcessToLeave() }
        func isQuiet() -> Bool {
            driver.router.flows.isEmpty && driver.router.closingCount == 0
                && !(driver.replica.isStrong && driver.replica.isLeader)
                && driver.ports.portProxy?.connectedClientReports().isEmpty != false
        }
        waitForCondition(
            until: .now() + Self.lastRequestsDuration, isMet: isQuiet, then: driver.stopImmediately)
    }

    private func handOverToNewGateway() {
        driver.ports.stopAccepting()
        driver.admin.closeAndForgetSocket()
        driver.launcher.send(.handsOver)
        let deadline = NIODeadline.now() + Self.gatewayDrainDuration
        // Wait a second before checking for remaining clients, because the most recently accepted clients may not have reached
        // this event loop yet.
        driver.loop.assumeIsolated().scheduleTask(in: .seconds(1)) { [self] in
            waitForCondition(
                until: deadline, every: .seconds(1),
                isMet: { [self] in !driver.ports.hasClients && driver.router.closingCount == 0 },
                then: { [self] in driver.drainer.startDraining() })
        }
    }

    /// Polls `isOver` until it is true or the deadline passes, then calls `next`. A shutdown cancels the
    /// wait.
    private func waitForCondition(
        until deadline: NIODeadline, every pause: TimeAmount = .milliseconds(10),
        isMet isOver: @escaping () -> Bool, then next: @escaping () -> Void
    ) {
        guard !driver.isShuttingDown else { return }
        guard .now() < deadline, !isOver() else { return next() }
        driver.loop.assumeIsolated().scheduleTask(in: pause) { [self] in
            waitForCondition(until: deadline, every: pause, isMet: isOver, then: next)
        }
    }
}
