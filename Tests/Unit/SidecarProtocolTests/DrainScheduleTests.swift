import Primitives
import SidecarLogic
import Testing

@Suite("How long a sidecar outlives its program")
struct DrainScheduleTests {
    private let start = MonotonicTime(nanoseconds: 1_000_000_000)

    private func waits(_ step: ExitDrainSchedule.DrainDecision) -> Bool {
        if case .wait = step { true } else { false }
    }

    private func bytes(_ count: Int) -> DrainBacklog { DrainBacklog(connections: 1, bytes: count) }

    @Test("nothing to deliver takes no time")
    func empty() {
        var drain = ExitDrainSchedule(launcherWaits: true, at: start)
        #expect(drain.nextStep(DrainBacklog(), at: start) == .done)
    }

    @Test("bytes are given up after 60 s without progress, and not before")
    func stalled() {
        var drain = ExitDrainSchedule(launcherWaits: true, at: start)
        #expect(waits(drain.nextStep(bytes(9), at: start)))
        #expect(waits(drain.nextStep(bytes(8), at: start + .seconds(59))))
        #expect(waits(drain.nextStep(bytes(8), at: start + .milliseconds(118_999))))
        #expect(drain.nextStep(bytes(8), at: start + .seconds(119)) == .giveUp(.stalled))
    }

    @Test("steady progress is given up after 15 minutes")
    func limit() {
        var drain = ExitDrainSchedule(launcherWaits: true, at: start)
        for second in 0..<900 {
            #expect(waits(drain.nextStep(bytes(1_000 - second), at: start + .seconds(UInt64(second)))))
        }
        #expect(drain.nextStep(bytes(1), at: start + .seconds(900)) == .giveUp(.limitReached))
    }

    @Test("work without bytes gets one second after the last bytes")
    func grace() {
        var drain = ExitDrainSchedule(launcherWaits: true, at: start)
        #expect(waits(drain.nextStep(bytes(9), at: start + .seconds(5))))
        #expect(waits(drain.nextStep(bytes(0), at: start + .milliseconds(5_999))))
        #expect(drain.nextStep(DrainBacklog(needsGrace: true), at: start + .seconds(6)) == .done)
    }

    @Test("a signal ends the drain, but not within its first 200 ms")
    func interrupted() {
        var drain = ExitDrainSchedule(launcherWaits: true, at: start)
        drain.shortenAfterInterruption()
        #expect(waits(drain.nextStep(bytes(9), at: start + .milliseconds(199))))
        #expect(drain.nextStep(bytes(8), at: start + .milliseconds(200)) == .giveUp(.interrupted))
    }

    @Test("under an earlier launcher the sidecar gives up in time to write its records")
    func earlierLauncher() {
        var drain = ExitDrainSchedule(launcherWaits: false, at: start)
        #expect(waits(drain.nextStep(bytes(9), at: start + .milliseconds(1_499))))
        #expect(drain.nextStep(bytes(8), at: start + .milliseconds(1_500)) == .giveUp(.earlierLauncher))
    }
}
