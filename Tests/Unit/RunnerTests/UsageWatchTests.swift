import Placement
import Primitives
import SystemIO
import Testing

@testable import Runner

@Suite("What instances use") struct UsageWatchTests {
    @Test("the kernel's line is read behind the last bracket, and with ended children")
    func status() {
        let line = "7 (a) b) c) S 1 7 7 0 -1 4194304 9 8 0 0 100 20 3 4 20 0 1 0 55"
        #expect(ProcessUsage.cpuTicks(fromProcStat: Array(line.utf8)) == 127)
        #expect(ProcessUsage.cpuTicks(fromProcStat: Array("7 (a".utf8)) == 0)
        #expect(ProcessUsage.cpuTicks(fromProcStat: []) == 0)
    }

    @Test("usage is averaged over the last seconds, and resets with a new process")
    func average() {
        let web = InstanceSupervisorTests.web
        let start = InstanceSupervisorTests.begin
        let second = ProcessUsage.ticksPerSecond
        var watch = ResourceUsageAverager()
        watch.addSample(
            for: web, launcherPID: 10, usage: ProcessUsage(ticks: 5 * second, memory: 1), at: start)
        #expect(watch.usages.isEmpty)
        watch.addSample(
            for: web, launcherPID: 10, usage: ProcessUsage(ticks: 10 * second, memory: 7),
            at: start + .seconds(10))
        #expect(watch.usages[web]?.processors == 500 && watch.usages[web]?.memory == 7)
        // Older samples no longer count.
        watch.addSample(
            for: web, launcherPID: 10, usage: ProcessUsage(ticks: 10 * second, memory: 7),
            at: start + .seconds(20))
        #expect(watch.usages[web]?.processors == 0)
        watch.addSample(
            for: web, launcherPID: 11, usage: ProcessUsage(ticks: second, memory: 7), at: start + .seconds(25)
        )
        #expect(watch.usages.isEmpty)
        watch.retainSamples(only: [])
        #expect(watch.usages.isEmpty)
    }
}
