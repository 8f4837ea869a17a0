import Identity
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite struct InstanceSupervisorTests {
    static let name = try! WorkloadName(namespace: "default", name: "web")
    static let web = Slot(name)
    static let begin = MonotonicTime(nanoseconds: 1_000_000_000_000)
    static let placement = InstanceSupervisor.Placement(.host, epoch: 1, version: 1)

    static func spec(_ restart: WorkloadSpec.Restart = .always) -> WorkloadSpec {
        var spec = WorkloadSpec(workload: name, configuration: [1], source: "/web.yaml", folder: "/")
        spec.restart = restart
        return spec
    }

    /// A keeper whose workload runs as process 10.
    static func running(_ restart: WorkloadSpec.Restart = .always) -> InstanceSupervisor {
        var keeper = InstanceSupervisor()
        #expect(keeper.keep(spec(restart), by: InstanceSupervisorTests.placement, at: begin) == [])
        #expect(keeper.orders(at: begin) == [.start(web)])
        keeper.started(web, process: 10, at: begin)
        #expect(keeper.orders(at: begin) == [] && keeper.next == nil)
        return keeper
    }

    @Test("a program that ends at once for ever is started ever more seldom, and at least once a minute")
    func pauses() throws {
        var keeper = InstanceSupervisorTests.running()
        var now = InstanceSupervisorTests.begin
        var pauses: [UInt64] = []
        for _ in 0..<14 {
            #expect(keeper.ended(InstanceSupervisorTests.web, .exited(code: 1, said: "no"), at: now) == [])
            let next = try #require(keeper.next)
            #expect(keeper.orders(at: now) == [])
            pauses.append((next - now).milliseconds)
            now = next
            #expect(keeper.orders(at: now) == [.start(InstanceSupervisorTests.web)])
            keeper.started(InstanceSupervisorTests.web, process: 11, at: now)
        }
        #expect(pauses.prefix(4) == [100, 200, 400, 800] && pauses.suffix(3) == [60_000, 60_000, 60_000])
        let report = try #require(keeper.kept[InstanceSupervisorTests.web]).report(at: now)
        #expect(report.restarts == 14 && report.lastEnd == "exit code 1: no" && report.process == 11)
        // One that has run for a minute is no longer one that ends at once.
        now = now + .seconds(60)
        _ = keeper.ended(InstanceSupervisorTests.web, .killed(signal: 11), at: now)
        #expect(keeper.next == now + .milliseconds(100))
    }

    @Test("what can't be started is tried again as what ends at once")
    func notStarted() {
        var keeper = InstanceSupervisor()
        _ = keeper.keep(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        _ = keeper.orders(at: InstanceSupervisorTests.begin)
        _ = keeper.ended(
            InstanceSupervisorTests.web, .notStarted("no space"), at: InstanceSupervisorTests.begin)
        #expect(keeper.next == InstanceSupervisorTests.begin + .milliseconds(100))
        #expect(
            keeper.kept[InstanceSupervisorTests.web]?.report(at: InstanceSupervisorTests.begin).state
                == .waiting)
    }

    @Test(
        "the restart policy decides by how it ended",
        arguments: [
            (WorkloadSpec.Restart.always, ProcessEnd.exited(code: 0, said: ""), true),
            (.onFailure, .exited(code: 0, said: ""), false), (.onFailure, .exited(code: 1, said: ""), true),
            (.onFailure, .killed(signal: 15), false), (.onFailure, .killed(signal: 9), true),
            (.never, .exited(code: 1, said: ""), false), (.always, .unseen, true),
            (.onFailure, .unseen, true),
        ])
    func policy(_ restart: WorkloadSpec.Restart, _ end: ProcessEnd, _ startsAgain: Bool) {
        var keeper = InstanceSupervisorTests.running(restart)
        _ = keeper.ended(InstanceSupervisorTests.web, end, at: InstanceSupervisorTests.begin)
        #expect((keeper.next != nil) == startsAgain)
        let state = keeper.kept[InstanceSupervisorTests.web]?.report(at: InstanceSupervisorTests.begin).state
        #expect(state == (startsAgain ? .waiting : .ended))
    }

    @Test("a stop asks, then kills once the patience is over, and nothing starts again")
    func stops() {
        var keeper = InstanceSupervisorTests.running()
        let asked = keeper.stop(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
        #expect(asked == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        #expect(keeper.next == InstanceSupervisorTests.begin + Limits.endingSpan)
        let late = InstanceSupervisorTests.begin + Limits.endingSpan
        #expect(keeper.orders(at: late) == [.signal(InstanceSupervisorTests.web, process: 10, isLast: true)])
        #expect(keeper.orders(at: late) == [])
        _ = keeper.ended(InstanceSupervisorTests.web, .killed(signal: 9), at: late)
        #expect(keeper.next == nil)
        #expect(keeper.kept[InstanceSupervisorTests.web]?.report(at: late).state == .stopped)
        _ = keeper.restart(InstanceSupervisorTests.web, at: late)
        #expect(keeper.orders(at: late) == [.start(InstanceSupervisorTests.web)])
    }

    @Test("another wish restarts what runs only where it has to, and without a pause")
    func changes() {
        var keeper = InstanceSupervisorTests.running()
        #expect(
            keeper.update(
                InstanceSupervisorTests.web, to: InstanceSupervisorTests.spec(),
                by: InstanceSupervisorTests.placement,
                at: InstanceSupervisorTests.begin)
                == [])
        #expect(keeper.next == nil)
        let asked = keeper.keep(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        #expect(asked == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        let later = InstanceSupervisorTests.begin + .seconds(1)
        _ = keeper.ended(InstanceSupervisorTests.web, .killed(signal: 15), at: later)
        #expect(keeper.orders(at: later) == [.start(InstanceSupervisorTests.web)])
    }

    @Test("what is forgotten goes once it has ended, and comes back where it is wished for meanwhile")
    func forgets() {
        var keeper = InstanceSupervisorTests.running()
        _ = keeper.forget(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin)
        var wishedAgain = keeper
        #expect(
            keeper.ended(InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
                == [.remove(InstanceSupervisorTests.web)])
        #expect(keeper.kept.isEmpty)
        _ = wishedAgain.keep(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement,
            at: InstanceSupervisorTests.begin)
        #expect(
            wishedAgain.ended(
                InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
                == [])
        #expect(
            wishedAgain.orders(at: InstanceSupervisorTests.begin) == [.start(InstanceSupervisorTests.web)])
        #expect(
            wishedAgain.forget(InstanceSupervisorTests.web, at: InstanceSupervisorTests.begin) == [
                .remove(InstanceSupervisorTests.web)
            ])
        #expect(wishedAgain.kept.isEmpty)
    }

    @Test("at the host's end all are ended, none is started, and all stay wanted")
    func closes() {
        var keeper = InstanceSupervisorTests.running()
        #expect(
            keeper.close(at: InstanceSupervisorTests.begin) == [
                .signal(InstanceSupervisorTests.web, process: 10, isLast: false)
            ])
        _ = keeper.ended(InstanceSupervisorTests.web, .killed(signal: 15), at: InstanceSupervisorTests.begin)
        #expect(keeper.orders(at: InstanceSupervisorTests.begin) == [] && keeper.next == nil)
        #expect(keeper.kept[InstanceSupervisorTests.web]?.isWanted == true)
    }

    @Test("the next runner starts nothing that runs, and goes on ending what was to end")
    func recalls() {
        var keeper = InstanceSupervisor()
        #expect(
            keeper.recall(
                InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement, isWanted: true,
                process: 10,
                at: InstanceSupervisorTests.begin) == [])
        #expect(keeper.orders(at: InstanceSupervisorTests.begin) == [])
        let ending = keeper.recall(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement, isWanted: false,
            process: 10,
            at: InstanceSupervisorTests.begin
        )
        #expect(ending == [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)])
        _ = keeper.recall(
            InstanceSupervisorTests.spec(), by: InstanceSupervisorTests.placement, isWanted: true,
            process: nil,
            at: InstanceSupervisorTests.begin
        )
        #expect(keeper.orders(at: InstanceSupervisorTests.begin) == [.start(InstanceSupervisorTests.web)])
    }
}
