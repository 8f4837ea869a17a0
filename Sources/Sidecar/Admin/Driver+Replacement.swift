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

extension Driver {
    /// For requests that are under way, and for a leader's handover. New connections wait meanwhile.
    private static let lastRequestsDuration = TimeAmount.milliseconds(300)
    private static let gatewayDrainDuration = TimeAmount.hours(24)

    private var handsOver: Bool { isGateway && launcherSpeech >= LaunchProtocolLevel.handingOver }

    /// `GET`: the facts by which a replacement is planned.
    func describeReplacement(_ answer: @escaping (AdminResponse) -> Void) {
        func finish(_ role: String?) {
            answer(
                .json {
                    $0.member("hands_over", handsOver)
                    $0.member("keeps_listeners", launcherSpeech >= LaunchProtocolLevel.keeping)
                    $0.member("withheld", core.isUnready)
                    $0.member("role", role)
                })
        }
        guard let state, stateFounding != nil else { return finish(nil) }
        state.role(finish)
    }

    /// `POST`: the body says how many seconds callers' connections may take to end.
    func replace(_ body: [UInt8]) -> AdminResponse {
        guard let seconds = UInt16(String(decoding: body, as: UTF8.self)) else {
            return .text(400, "the body is no number of seconds from 0 to 65535")
        }
        guard !isReplaced, !isEnding else { return .text(200, "ending") }
        isReplaced = true
        logger.info("making way for the next sidecar")
        let deadline = NIODeadline.now() + .seconds(Int64(seconds))
        // Runs after the answer is sent.
        loop.assumeIsolated().scheduleTask(in: .milliseconds(1)) { [self] in
            guard !handsOver else { return handOver() }
            leave { [self] in
                wait(until: deadline, for: { [self] in !core.hasCallerConnection }, then: makeWay)
            }
        }
        return .text(200, "ending")
    }

    private func makeWay() {
        meshListeners.leaveOpen()
        listeners.stopAccepting()
        stopTakingClients()
        // An eventual replica goes on under its name, and needn't announce that it leaves.
        let isStrong = stateFounding != nil
        if isStrong { leaveState() }
        func isQuiet() -> Bool {
            flows.isEmpty && closingCount == 0 && !(isStrong && leadsState)
                && portProxy?.look().isEmpty != false
        }
        wait(until: .now() + Driver.lastRequestsDuration, for: isQuiet, then: stopAtOnce)
    }

    private func handOver() {
        stopTakingClients()
        admin?.close()
        admin = nil
        tellLauncher(.handsOver)
        let deadline = NIODeadline.now() + Driver.gatewayDrainDuration
        // The last clients that were accepted are still on their way to this loop.
        loop.assumeIsolated().scheduleTask(in: .seconds(1)) { [self] in
            wait(
                until: deadline, every: .seconds(1), for: { [self] in clients.isEmpty && closingCount == 0 },
                then: finish)
        }
    }

    private func stopTakingClients() {
        portProxy?.stopAccepting()
        for socket in publishedDatagrams.keys { socketEvents.unwatch(socket) }
    }

    /// Does nothing more once the launch itself ends.
    private func wait(
        until deadline: NIODeadline, every pause: TimeAmount = .milliseconds(10),
        for isOver: @escaping () -> Bool, then next: @escaping () -> Void
    ) {
        guard !isEnding else { return }
        guard .now() < deadline, !isOver() else { return next() }
        loop.assumeIsolated().scheduleTask(in: pause) { [self] in
            wait(until: deadline, every: pause, for: isOver, then: next)
        }
    }
}
