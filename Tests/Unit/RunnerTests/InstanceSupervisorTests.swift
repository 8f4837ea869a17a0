import Identity
import Orders
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite struct InstanceSupervisorTests {
    static let name = try! WorkloadName(namespace: "default", name: "web")
    static let web = Slot(name)
    static let begin = MonotonicTime(nanoseconds: 1_000_000_000_000)
    static let placement = InstanceSupervisor.PlacementDecision(.host, epoch: 1, version: 1)

    static func spec(_ restart: WorkloadSpec.RestartPolicy = .always) -> WorkloadSpec {
        var spec = WorkloadSpec(workload: name, configuration: [1], source: "/web.yaml", directory: "/")
        spec.restart = restart
        return spec
    }

    /// A supervisor whose workload runs as process 10.
    static func running(_ restart: WorkloadSpec.RestartPolicy = .always) -> InstanceSupervisor {
        var supervisor = InstanceSupervisor()
        #expect(
            supervisor.ensureRunning(spec(restart), by: InstanceSupervisorTests.placement, at: begin) == [])
        #expect(supervisor.dueActions(at: begin) == [.start(web)])
        supervisor.recordStart(web, process: 10, at: begin)
        #expect(supervisor.dueActions(at: begin) == [] && supervisor.nextDeadline == nil)
        return supervisor
    }

    @Test("a program that always ends at once is started ever more seldom, and at least once a minute")
    func pauses() throws {
        var supervisor = InstanceSupervisorTests.running()
        var now = InstanceSupervisorTests.begin
        var pauses: [UInt64] = []
        for _ in 0..<14 {
            #expect(
                supervisor.recordExit(InstanceSupervisorTests.web, .exited(code: 1, said: "no"), at: now)
                    == [])
            let next = try #require(supervisor.nextDeadline)
            #expect(supervisor.dueActions(at: now) == [])
            pauses.append((next - now).milliseconds)
            now = next
            #expect(supervisor.dueActions(at: now) == [.start(InstanceSupervisorTests.web)])
            supervisor.recordStart(InstanceSupervisorTests.web, process: 11, at: now)
        }
        #expect(pauses.prefix(4) == [100, 200, 400, 800] && pauses.suffix(3) == [60_000, 60_000, 60_000])
        let report = try #require(supervisor.kept[InstanceSupervisorTests.web]).statusReport(at: now)
        #expect(report.restarts == 14 && report.lastEnd == "exit code 1: no" && report.process == 11)
        // A program that has run for a minute no longer counts as crashing at its start.
        now = now + .seconds(60)
        _ = supervisor.recordExit(InstanceSupervisorTests.web, .killed(signal: 11), at: now)
        #expect(supervisor.nextDeadline == now + .milliseconds(100))
    }

    @Test("a program that can't be started is retried with the same backoff as one that exits at once")
    func notStarted() {
        var supervisor = InstanceSupervisor()
        _ = supervisor.ensureRunning(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        _ = supervisor.dueActions(at: InstanceSupervisorTests.begin)
        _ = supervisor.recordExit(
            InstanceSupervisorTests.web, .notStarted("no space"), at: InstanceSupervisorTests.begin)
        #expect(supervisor.nextDeadline == InstanceSupervisorTests.begin + .milliseconds(100))
        #expect(
            supervisor.kept[InstanceSupervisorTests.web]?.statusReport(at: InstanceSupervisorTests.begin)
                .state
                == .waiting)
    }

    @Test(
        "the restart policy decides by how the program exited",
        arguments: [
            (WorkloadSpec.RestartPolicy.always, LauncherExitResult.exited(code: 0, said: ""), true),
            (.onFailure, .exited(code: 0, said: ""), false), (.onFailure, .exited(code: 1, said: ""), true),
            (.onFailure, .killed(signal: 15), false), (.onFailure, .killed(signal: 9), true),
            (.never, .exited(code: 1, said: ""), false), (.always, .unseen, true),
            (.onFailure, .unseen, true),
        ])
    func policy(_ restart: WorkloadSpec.RestartPolicy, _ end: LauncherExitResult, _ startsAgain: Bool) {
        var supervisor = InstanceSupervisorTests.running(restart)
        _ = supervisor.recordExit(InstanceSupervisorTests.web, end, at: InstanceSupervisorTests.begin)
        #expect((supervisor.nextDeadline != nil) == startsAgain)
        let state = supervisor.kept[InstanceSupervisorTests.web]?.statusReport(
            at: InstanceSupervisorTests.begin
        )
        .state
        #expect(state == (startsAgain ? .waiting : .ended))
    }

    @Test("a stop asks, then kills once the timeout is over, and nothing starts again")
    func stops() {
        var supervisor = InstanceSupervisorTests.running()
        let asked = supervisor.stop(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
        #expect(asked == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        #expect(supervisor.nextDeadline == InstanceSupervisorTests.begin + Limits.endingDuration)
        let late = InstanceSupervisorTests.begin + Limits.endingDuration
        #expect(
            supervisor.dueActions(at: late) == [
                .signal(InstanceSupervisorTests.web, process: 10, isLast: true)
            ])
        #expect(supervisor.dueActions(at: late) == [])
        _ = supervisor.recordExit(InstanceSupervisorTests.web, .killed(signal: 9), at: late)
        #expect(supervisor.nextDeadline == nil)
        #expect(supervisor.kept[InstanceSupervisorTests.web]?.statusReport(at: late).state == .stopped)
        _ = supervisor.restart(InstanceSupervisorTests.web, at: late)
        #expect(supervisor.dueActions(at: late) == [.start(InstanceSupervisorTests.web)])
    }

    @Test("another spec restarts what runs only where it has to, and without a pause")
    func changes() {
        var supervisor = InstanceSupervisorTests.running()
        #expect(
            supervisor.updateSpecWithoutRestart(
                InstanceSupervisorTests.web, to: InstanceSupervisorTests.spec(),
                by: InstanceSupervisorTests.placement,
                at: InstanceSupervisorTests.begin)
                == [])
        #expect(supervisor.nextDeadline == nil)
        let asked = supervisor.ensureRunning(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        #expect(asked == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        let later = InstanceSupervisorTests.begin + .seconds(1)
        _ = supervisor.recordExit(InstanceSupervisorTests.web, .killed(signal: 15), at: later)
        #expect(supervisor.dueActions(at: later) == [.start(InstanceSupervisorTests.web)])
    }

    @Test("a removed instance is dropped once it has exited, or restarted if it was applied again meanwhile")
    func forgets() {
        var supervisor = InstanceSupervisorTests.running()
        _ = supervisor.stopAndRemoveInstance(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
        var desiredAgain = supervisor
        #expect(
            supervisor.recordExit(
                InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
                == [.remove(InstanceSupervisorTests.web)])
        #expect(supervisor.kept.isEmpty)
        _ = desiredAgain.ensureRunning(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        #expect(
            desiredAgain.recordExit(
                InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
                == [])
        #expect(
            desiredAgain.dueActions(at: InstanceSupervisorTests.begin) == [
                .start(InstanceSupervisorTests.web)
            ])
        #expect(
            desiredAgain.stopAndRemoveInstance(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
                == [
                    .remove(InstanceSupervisorTests.web)
                ])
        #expect(desiredAgain.kept.isEmpty)
    }

    @Test("a host's shutdown stops all instances and starts none, but keeps them marked as wanted")
    func closes() {
        var supervisor = InstanceSupervisorTests.running()
        #expect(
            supervisor.stopAll(at: InstanceSupervisorTests.begin) == [
                .signal(InstanceSupervisorTests.web, process: 10, isLast: false)
            ])
        _ = supervisor.recordExit(
            InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
        #expect(
            supervisor.dueActions(at: InstanceSupervisorTests.begin) == [] && supervisor.nextDeadline == nil)
        #expect(supervisor.kept[InstanceSupervisorTests.web]?.isWanted == true)
    }

    @Test("the next runner starts nothing that runs, and goes on ending what was to end")
    func recalls() {
        var supervisor = InstanceSupervisor()
        #expect(
            supervisor.adoptFromPreviousRunner(
                InstanceSupervisorTests.spec(), placement: InstanceSupervisorTests.placement, isWanted: true,
                process: 10,
                at: InstanceSupervisorTests.begin) == [])
        #expect(supervisor.dueActions(at: InstanceSupervisorTests.begin) == [])
        let ending = supervisor.adoptFromPreviousRunner(
            InstanceSupervisorTests.spec(), placement: InstanceSupervisorTests.placement, isWanted: false,
            process: 10,
            at: InstanceSupervisorTests.begin
        )
        #expect(ending == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        _ = supervisor.adoptFromPreviousRunner(
            InstanceSupervisorTests.spec(), placement: InstanceSupervisorTests.placement, isWanted: true,
            process: nil,
            at: InstanceSupervisorTests.begin
        )
        #expect(
            supervisor.dueActions(at: InstanceSupervisorTests.begin) == [.start(InstanceSupervisorTests.web)])
    }
}
