// `/replace`: stops this sidecar so that its launcher can start the currently installed executable.
//
// Theory of operation
//
//   leave the balancing ──► callers' connections end ──► stop accepting ──► last requests end ──► exit
//
//   The listeners stay open in the launcher, so new connections wait in their queues. A gateway doesn't exit: it stops
//   accepting, the launcher starts the next one beside it, and it ends with its last client.

import Glibc
import Logging
import NIOCore
import Primitives
import SidecarLogic
import Transport
import Workloads

final class ReplaceHandler {
    /// The grace period for in-flight requests and a leadership transfer. New connections queue meanwhile.
    private static let lastRequestsDuration = TimeAmount.milliseconds(300)
    private static let gatewayDrainDuration = TimeAmount.hours(24)

    private let driver: Driver
    /// Whether a replacement is in progress.
    private var isReplacing = false

    init(_ driver: Driver) { self.driver = driver }

    private var handsOver: Bool {
        driver.isGateway && !driver.isBeside
            && driver.launcher.protocolLevel >= LaunchProtocolLevel.handingOver
    }

    /// `GET`: returns the information needed to plan a replacement.
    func describe(_ answer: @escaping (AdminResponse) -> Void) {
        func complete(_ role: String?) {
            answer(
                .json {
                    $0.member("hands_over", handsOver)
                    $0.member("keeps_listeners", driver.launcher.protocolLevel >= LaunchProtocolLevel.keeping)
                    $0.member("withheld", driver.core.isUnready)
                    $0.member("role", role)
                })
        }
        guard let state = driver.replica.state, driver.replica.isStrong else { return complete(nil) }
        state.role(complete)
    }

    /// `POST`: starts the replacement. The body is the drain timeout for callers' connections, in seconds.
    func replace(_ body: [UInt8]) -> AdminResponse {
        guard let seconds = UInt16(String(decoding: body, as: UTF8.self)) else {
            return .text(400, "request body must be a number of seconds from 0 to 65535")
        }
        guard !isReplacing, !driver.isShuttingDown else { return .text(200, "ending") }
        isReplacing = true
        driver.logger.info("handing over to a replacement sidecar")
        let deadline = NIODeadline.now() + .seconds(Int64(seconds))
        // Runs after the answer is sent.
        driver.loop.assumeIsolated().scheduleTask(in: .milliseconds(1)) { [self] in
            guard !handsOver else { return handOver() }
            driver.sessions.leave { [self] in
                wait(until: deadline, for: { [self] in !driver.core.hasCallerConnection }, then: drainAndStop)
            }
        }
        return .text(200, "ending")
    }

    private func drainAndStop() {
        driver.dials.handOverListeners()
        driver.ports.stopAccepting()
        // An eventual replica restarts under the same name, so it needn't announce that it is leaving.
        if driver.replica.isStrong { driver.replica.leave() }
        func isQuiet() -> Bool {
            driver.router.flows.isEmpty && driver.router.closingCount == 0
                && !(driver.replica.isStrong && driver.replica.isLeader)
                && driver.ports.portProxy?.look().isEmpty != false
        }
        wait(until: .now() + Self.lastRequestsDuration, for: isQuiet, then: driver.stopImmediately)
    }

    private func handOver() {
        driver.ports.stopAccepting()
        driver.admin.releaseSocket()
        driver.launcher.send(.handsOver)
        let deadline = NIODeadline.now() + Self.gatewayDrainDuration
        // The last clients that were accepted are still on their way to this loop.
        driver.loop.assumeIsolated().scheduleTask(in: .seconds(1)) { [self] in
            wait(
                until: deadline, every: .seconds(1),
                for: { [self] in !driver.ports.hasClients && driver.router.closingCount == 0 },
                then: { [self] in driver.drainer.start() })
        }
    }

    /// Polls `isOver` until it is true or the deadline passes, then calls `next`. A shutdown cancels the
    /// wait.
    private func wait(
        until deadline: NIODeadline, every pause: TimeAmount = .milliseconds(10),
        for isOver: @escaping () -> Bool, then next: @escaping () -> Void
    ) {
        guard !driver.isShuttingDown else { return }
        guard .now() < deadline, !isOver() else { return next() }
        driver.loop.assumeIsolated().scheduleTask(in: pause) { [self] in
            wait(until: deadline, every: pause, for: isOver, then: next)
        }
    }
}
