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
    static let placement = InstanceSupervisor.Placement(.host, epoch: 1, version: 1)

    static func spec(_ restart: WorkloadSpec.RestartPolicy = .always) -> WorkloadSpec {
        var spec = WorkloadSpec(workload: name, configuration: [1], source: "/web.yaml", directory: "/")
        spec.restart = restart
        return spec
    }

    /// A supervisor whose workload runs as process 10.
    static func running(_ restart: WorkloadSpec.RestartPolicy = .always) -> InstanceSupervisor {
        var supervisor = InstanceSupervisor()
        #expect(supervisor.keep(spec(restart), by: InstanceSupervisorTests.placement, at: begin) == [])
        #expect(supervisor.orders(at: begin) == [.start(web)])
        supervisor.started(web, process: 10, at: begin)
        #expect(supervisor.orders(at: begin) == [] && supervisor.next == nil)
        return supervisor
    }

    @Test("a program that always ends at once is started ever more seldom, and at least once a minute")
    func pauses() throws {
        var supervisor = InstanceSupervisorTests.running()
        var now = InstanceSupervisorTests.begin
        var pauses: [UInt64] = []
        for _ in 0..<14 {
            #expect(
                supervisor.ended(InstanceSupervisorTests.web, .exited(code: 1, said: "no"), at: now) == [])
            let next = try #require(supervisor.next)
            #expect(supervisor.orders(at: now) == [])
            pauses.append((next - now).milliseconds)
            now = next
            #expect(supervisor.orders(at: now) == [.start(InstanceSupervisorTests.web)])
            supervisor.started(InstanceSupervisorTests.web, process: 11, at: now)
        }
        #expect(pauses.prefix(4) == [100, 200, 400, 800] && pauses.suffix(3) == [60_000, 60_000, 60_000])
        let report = try #require(supervisor.kept[InstanceSupervisorTests.web]).report(at: now)
        #expect(report.restarts == 14 && report.lastEnd == "exit code 1: no" && report.process == 11)
        // A program that has run for a minute no longer counts as crashing at its start.
        now = now + .seconds(60)
        _ = supervisor.ended(InstanceSupervisorTests.web, .killed(signal: 11), at: now)
        #expect(supervisor.next == now + .milliseconds(100))
    }

    @Test("a program that can't be started is retried with the same backoff as one that exits at once")
    func notStarted() {
        var supervisor = InstanceSupervisor()
        _ = supervisor.keep(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        _ = supervisor.orders(at: InstanceSupervisorTests.begin)
        _ = supervisor.ended(
            InstanceSupervisorTests.web, .notStarted("no space"), at: InstanceSupervisorTests.begin)
        #expect(supervisor.next == InstanceSupervisorTests.begin + .milliseconds(100))
        #expect(
            supervisor.kept[InstanceSupervisorTests.web]?.report(at: InstanceSupervisorTests.begin).state
                == .waiting)
    }

    @Test(
        "the restart policy decides by how the program exited",
        arguments: [
            (WorkloadSpec.RestartPolicy.always, ProcessEnd.exited(code: 0, said: ""), true),
            (.onFailure, .exited(code: 0, said: ""), false), (.onFailure, .exited(code: 1, said: ""), true),
            (.onFailure, .killed(signal: 15), false), (.onFailure, .killed(signal: 9), true),
            (.never, .exited(code: 1, said: ""), false), (.always, .unseen, true),
            (.onFailure, .unseen, true),
        ])
    func policy(_ restart: WorkloadSpec.RestartPolicy, _ end: ProcessEnd, _ startsAgain: Bool) {
        var supervisor = InstanceSupervisorTests.running(restart)
        _ = supervisor.ended(InstanceSupervisorTests.web, end, at: InstanceSupervisorTests.begin)
        #expect((supervisor.next != nil) == startsAgain)
        let state = supervisor.kept[InstanceSupervisorTests.web]?.report(at: InstanceSupervisorTests.begin)
            .state
        #expect(state == (startsAgain ? .waiting : .ended))
    }

    @Test("a stop asks, then kills once the timeout is over, and nothing starts again")
    func stops() {
        var supervisor = InstanceSupervisorTests.running()
        let asked = supervisor.stop(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
        #expect(asked == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        #expect(supervisor.next == InstanceSupervisorTests.begin + Limits.endingDuration)
        let late = InstanceSupervisorTests.begin + Limits.endingDuration
        #expect(
            supervisor.orders(at: late) == [.signal(InstanceSupervisorTests.web, process: 10, isLast: true)])
        #expect(supervisor.orders(at: late) == [])
        _ = supervisor.ended(InstanceSupervisorTests.web, .killed(signal: 9), at: late)
        #expect(supervisor.next == nil)
        #expect(supervisor.kept[InstanceSupervisorTests.web]?.report(at: late).state == .stopped)
        _ = supervisor.restart(InstanceSupervisorTests.web, at: late)
        #expect(supervisor.orders(at: late) == [.start(InstanceSupervisorTests.web)])
    }

    @Test("another spec restarts what runs only where it has to, and without a pause")
    func changes() {
        var supervisor = InstanceSupervisorTests.running()
        #expect(
            supervisor.update(
                InstanceSupervisorTests.web, to: InstanceSupervisorTests.spec(),
                by: InstanceSupervisorTests.placement,
                at: InstanceSupervisorTests.begin)
                == [])
        #expect(supervisor.next == nil)
        let asked = supervisor.keep(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        #expect(asked == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        let later = InstanceSupervisorTests.begin + .seconds(1)
        _ = supervisor.ended(InstanceSupervisorTests.web, .killed(signal: 15), at: later)
        #expect(supervisor.orders(at: later) == [.start(InstanceSupervisorTests.web)])
    }

    @Test("a removed instance is dropped once it has exited, or restarted if it was applied again meanwhile")
    func forgets() {
        var supervisor = InstanceSupervisorTests.running()
        _ = supervisor.forget(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
        var desiredAgain = supervisor
        #expect(
            supervisor.ended(
                InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
                == [.remove(InstanceSupervisorTests.web)])
        #expect(supervisor.kept.isEmpty)
        _ = desiredAgain.keep(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        #expect(
            desiredAgain.ended(
                InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
                == [])
        #expect(
            desiredAgain.orders(at: InstanceSupervisorTests.begin) == [.start(InstanceSupervisorTests.web)])
        #expect(
            desiredAgain.forget(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin) == [
                .remove(InstanceSupervisorTests.web)
            ])
        #expect(desiredAgain.kept.isEmpty)
    }

    @Test("a host's shutdown stops all instances and starts none, but keeps them marked as wanted")
    func closes() {
        var supervisor = InstanceSupervisorTests.running()
        #expect(
            supervisor.close(at: InstanceSupervisorTests.begin) == [
                .signal(InstanceSupervisorTests.web, process: 10, isLast: false)
            ])
        _ = supervisor.ended(
            InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
        #expect(supervisor.orders(at: InstanceSupervisorTests.begin) == [] && supervisor.next == nil)
        #expect(supervisor.kept[InstanceSupervisorTests.web]?.isWanted == true)
    }

    @Test("the next runner starts nothing that runs, and goes on ending what was to end")
    func recalls() {
        var supervisor = InstanceSupervisor()
        #expect(
            supervisor.recall(
                InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement, isWanted: true,
                process: 10,
                at: InstanceSupervisorTests.begin) == [])
        #expect(supervisor.orders(at: InstanceSupervisorTests.begin) == [])
        let ending = supervisor.recall(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement, isWanted: false,
            process: 10,
            at: InstanceSupervisorTests.begin
        )
        #expect(ending == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        _ = supervisor.recall(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement, isWanted: true,
            process: nil,
            at: InstanceSupervisorTests.begin
        )
        #expect(supervisor.orders(at: InstanceSupervisorTests.begin) == [.start(InstanceSupervisorTests.web)])
    }
}
