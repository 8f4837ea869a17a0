import AgentLogic
import Primitives
import SystemIO
import Testing

@testable import Workloads

@Suite("Longer pauses")
struct PauseSettingTests {
    @Test("pause: takes one second to ten minutes, and travels in the order")
    func limits() throws {
        var settings = VolumeDataSettings()
        settings.pauseSeconds = try VolumeDataSettings.parsePauseSeconds("10m")
        #expect(
            try VolumeDataSettings(settings.item).pauseSeconds == 600
                && VolumeDataSettings.parsePauseSeconds("1s") == 1)
        for text in ["999ms", "601s", "soon"] {
            #expect(throws: ConfigurationError.self) { try VolumeDataSettings.parsePauseSeconds(text) }
        }
    }

    @Test(
        "a service runs ten times as long as it may have been paused, however long the transfer was",
        arguments: [(20, 220), (1_000, 1_300)] as [(UInt64, UInt64)])
    func rest(_ end: UInt64, _ next: UInt64) {
        var schedule = JobSchedule<Int>()
        let first = MonotonicTime.current()
        func begins(at seconds: UInt64) -> Bool {
            schedule.markRunningIfDue(
                1, retryDelay: .seconds(15), servicePause: .seconds(30), at: first + .seconds(seconds))
        }
        #expect(begins(at: 0))
        schedule.recordCompletion(1, hasSucceeded: true, at: first + .seconds(end))
        #expect(!begins(at: next - 1) && begins(at: next))
    }
}
