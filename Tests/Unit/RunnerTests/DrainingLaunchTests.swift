import Identity
import Primitives
import Runner
import Testing

@Suite("A launch that delivers its program's last bytes")
struct DrainingLaunchTests {
    @Test(
        "a draining launch is left alone until its workload stops, told to give up after the timeout, then killed"
    )
    func signals() throws {
        let start = MonotonicTime(nanoseconds: 1)
        var launch = DrainingLauncherState(
            of: try WorkloadName(namespace: "default", name: "web"), version: 1, waitStatus: 0,
            stopTimeout: .seconds(10))
        #expect(
            launch.nextDeadline == nil && launch.takeSignalToSendIfDue(at: start + .seconds(1_000)) == nil)
        launch.startStopTimeout(at: start)
        launch.startStopTimeout(at: start + .seconds(9))
        #expect(launch.takeSignalToSendIfDue(at: start + .milliseconds(9_999)) == nil)
        #expect(launch.takeSignalToSendIfDue(at: start + .seconds(10)) == .giveUp)
        #expect(launch.takeSignalToSendIfDue(at: start + .seconds(14)) == nil)
        #expect(launch.takeSignalToSendIfDue(at: start + .seconds(15)) == .kill)
        #expect(launch.nextDeadline == nil)
    }
}
