// `/replace`: this sidecar makes way for the executable that is installed now, which its launcher starts next.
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
    /// For requests that are under way, and for a leader's handover. New connections wait meanwhile.
    private static let lastRequestsDuration = TimeAmount.milliseconds(300)
    private static let gatewayDrainDuration = TimeAmount.hours(24)

    private let driver: Driver
    /// This sidecar is making way for the next one.
    private var isReplaced = false

    init(_ driver: Driver) { self.driver = driver }

    private var handsOver: Bool {
        driver.isGateway && driver.launcher.launcherSpeech >= LaunchProtocolLevel.handingOver
    }

    /// `GET`: the facts by which a replacement is planned.
    func describeReplacement(_ answer: @escaping (AdminResponse) -> Void) {
        func complete(_ role: String?) {
            answer(
                .json {
                    $0.member("hands_over", handsOver)
                    $0.member(
                        "keeps_listeners", driver.launcher.launcherSpeech >= LaunchProtocolLevel.keeping)
                    $0.member("withheld", driver.core.isUnready)
                    $0.member("role", role)
                })
        }
        guard let state = driver.replica.state, driver.replica.isStrong else { return complete(nil) }
        state.role(complete)
    }

    /// `POST`: the body says how many seconds callers' connections may take to end.
    func replace(_ body: [UInt8]) -> AdminResponse {
        guard let seconds = UInt16(String(decoding: body, as: UTF8.self)) else {
            return .text(400, "the body is no number of seconds from 0 to 65535")
        }
        guard !isReplaced, !driver.isEnding else { return .text(200, "ending") }
        isReplaced = true
        driver.logger.info("making way for the next sidecar")
        let deadline = NIODeadline.now() + .seconds(Int64(seconds))
        // Runs after the answer is sent.
        driver.loop.assumeIsolated().scheduleTask(in: .milliseconds(1)) { [self] in
            guard !handsOver else { return handOver() }
            driver.sessions.leave { [self] in
                wait(until: deadline, for: { [self] in !driver.core.hasCallerConnection }, then: makeWay)
            }
        }
        return .text(200, "ending")
    }

    private func makeWay() {
        driver.dials.handOverListeners()
        driver.ports.stopTakingClients()
        // An eventual replica goes on under its name, and needn't announce that it leaves.
        if driver.replica.isStrong { driver.replica.leaveState() }
        func isQuiet() -> Bool {
            driver.router.flows.isEmpty && driver.router.closingCount == 0
                && !(driver.replica.isStrong && driver.replica.leadsState)
                && driver.ports.portProxy?.look().isEmpty != false
        }
        wait(until: .now() + Self.lastRequestsDuration, for: isQuiet, then: driver.stopAtOnce)
    }

    private func handOver() {
        driver.ports.stopTakingClients()
        driver.admin.releaseSocket()
        driver.launcher.tellLauncher(.handsOver)
        let deadline = NIODeadline.now() + Self.gatewayDrainDuration
        // The last clients that were accepted are still on their way to this loop.
        driver.loop.assumeIsolated().scheduleTask(in: .seconds(1)) { [self] in
            wait(
                until: deadline, every: .seconds(1),
                for: { [self] in !driver.ports.hasClients && driver.router.closingCount == 0 },
                then: { [self] in driver.drainer.startDrain() })
        }
    }

    /// Does nothing more once the launch itself ends.
    private func wait(
        until deadline: NIODeadline, every pause: TimeAmount = .milliseconds(10),
        for isOver: @escaping () -> Bool, then next: @escaping () -> Void
    ) {
        guard !driver.isEnding else { return }
        guard .now() < deadline, !isOver() else { return next() }
        driver.loop.assumeIsolated().scheduleTask(in: pause) { [self] in
            wait(until: deadline, every: pause, for: isOver, then: next)
        }
    }
}
