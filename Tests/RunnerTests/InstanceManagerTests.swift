import Primitives
import SidecarProtocol
import Testing

@testable import Runner

@Suite struct InstanceManagerTests {
    static let name = try! WorkloadName(namespace: "default", name: "web")
    static let web = Slot(name)
    static let begin = MonotonicTime(nanoseconds: 1_000_000_000_000)
    static let placement = InstanceManager.Placement(.host, epoch: 1, version: 1)

    static func spec(_ restart: WorkloadSpec.Restart = .always) -> WorkloadSpec {
        var spec = WorkloadSpec(workload: name, configuration: [1], source: "/web.yaml", folder: "/")
        spec.restart = restart
        return spec
    }

    /// A keeper whose workload runs as process 10.
    static func running(_ restart: WorkloadSpec.Restart = .always) -> InstanceManager {
        var keeper = InstanceManager()
        #expect(keeper.keep(spec(restart), by: InstanceManagerTests.placement, at: begin) == [])
        #expect(keeper.orders(at: begin) == [.start(web)])
        keeper.started(web, process: 10, at: begin)
        #expect(keeper.orders(at: begin) == [] && keeper.next == nil)
        return keeper
    }

    @Test("a program that ends at once for ever is started ever more seldom, and at least once a minute")
    func pauses() throws {
        var keeper = InstanceManagerTests.running()
        var now = InstanceManagerTests.begin
        var pauses: [UInt64] = []
        for _ in 0..<14 {
            #expect(keeper.ended(InstanceManagerTests.web, .exited(code: 1, said: "no"), at: now) == [])
            let next = try #require(keeper.next)
            #expect(keeper.orders(at: now) == [])
            pauses.append((next - now).milliseconds)
            now = next
            #expect(keeper.orders(at: now) == [.start(InstanceManagerTests.web)])
            keeper.started(InstanceManagerTests.web, process: 11, at: now)
        }
        #expect(pauses.prefix(4) == [100, 200, 400, 800] && pauses.suffix(3) == [60_000, 60_000, 60_000])
        let report = try #require(keeper.kept[InstanceManagerTests.web]).report(at: now)
        #expect(report.restarts == 14 && report.lastEnd == "exit code 1: no" && report.process == 11)
        // One that has run for a minute is no longer one that ends at once.
        now = now + .seconds(60)
        _ = keeper.ended(InstanceManagerTests.web, .killed(signal: 11), at: now)
        #expect(keeper.next == now + .milliseconds(100))
    }

    @Test("what can't be started is tried again as what ends at once")
    func notStarted() {
        var keeper = InstanceManager()
        _ = keeper.keep(
            InstanceManagerTests.spec(), by: InstanceManagerTests.placement, at: InstanceManagerTests.begin)
        _ = keeper.orders(at: InstanceManagerTests.begin)
        _ = keeper.ended(InstanceManagerTests.web, .notStarted("no space"), at: InstanceManagerTests.begin)
        #expect(keeper.next == InstanceManagerTests.begin + .milliseconds(100))
        #expect(
            keeper.kept[InstanceManagerTests.web]?.report(at: InstanceManagerTests.begin).state == .waiting)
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
        var keeper = InstanceManagerTests.running(restart)
        _ = keeper.ended(InstanceManagerTests.web, end, at: InstanceManagerTests.begin)
        #expect((keeper.next != nil) == startsAgain)
        let state = keeper.kept[InstanceManagerTests.web]?.report(at: InstanceManagerTests.begin).state
        #expect(state == (startsAgain ? .waiting : .ended))
    }

    @Test("a stop asks, then kills once the patience is over, and nothing starts again")
    func stops() {
        var keeper = InstanceManagerTests.running()
        let asked = keeper.stop(InstanceManagerTests.web, at: InstanceManagerTests.begin)
        #expect(asked == [.signal(InstanceManagerTests.web, process: 10, isLast: false)])
        #expect(keeper.next == InstanceManagerTests.begin + Limits.endingSpan)
        let late = InstanceManagerTests.begin + Limits.endingSpan
        #expect(keeper.orders(at: late) == [.signal(InstanceManagerTests.web, process: 10, isLast: true)])
        #expect(keeper.orders(at: late) == [])
        _ = keeper.ended(InstanceManagerTests.web, .killed(signal: 9), at: late)
        #expect(keeper.next == nil)
        #expect(keeper.kept[InstanceManagerTests.web]?.report(at: late).state == .stopped)
        _ = keeper.restart(InstanceManagerTests.web, at: late)
        #expect(keeper.orders(at: late) == [.start(InstanceManagerTests.web)])
    }

    @Test("another wish restarts what runs only where it has to, and without a pause")
    func changes() {
        var keeper = InstanceManagerTests.running()
        #expect(
            keeper.update(
                InstanceManagerTests.web, to: InstanceManagerTests.spec(), by: InstanceManagerTests.placement,
                at: InstanceManagerTests.begin)
                == [])
        #expect(keeper.next == nil)
        let asked = keeper.keep(
            InstanceManagerTests.spec(), by: InstanceManagerTests.placement, at: InstanceManagerTests.begin)
        #expect(asked == [.signal(InstanceManagerTests.web, process: 10, isLast: false)])
        let later = InstanceManagerTests.begin + .seconds(1)
        _ = keeper.ended(InstanceManagerTests.web, .killed(signal: 15), at: later)
        #expect(keeper.orders(at: later) == [.start(InstanceManagerTests.web)])
    }

    @Test("what is forgotten goes once it has ended, and comes back where it is wished for meanwhile")
    func forgets() {
        var keeper = InstanceManagerTests.running()
        _ = keeper.forget(InstanceManagerTests.web, at: InstanceManagerTests.begin)
        var wishedAgain = keeper
        #expect(
            keeper.ended(InstanceManagerTests.web, .killed(signal: 15), at: InstanceManagerTests.begin)
                == [.remove(InstanceManagerTests.web)])
        #expect(keeper.kept.isEmpty)
        _ = wishedAgain.keep(
            InstanceManagerTests.spec(), by: InstanceManagerTests.placement, at: InstanceManagerTests.begin)
        #expect(
            wishedAgain.ended(InstanceManagerTests.web, .killed(signal: 15), at: InstanceManagerTests.begin)
                == [])
        #expect(wishedAgain.orders(at: InstanceManagerTests.begin) == [.start(InstanceManagerTests.web)])
        #expect(
            wishedAgain.forget(InstanceManagerTests.web, at: InstanceManagerTests.begin) == [
                .remove(InstanceManagerTests.web)
            ])
        #expect(wishedAgain.kept.isEmpty)
    }

    @Test("at the host's end all are ended, none is started, and all stay wanted")
    func closes() {
        var keeper = InstanceManagerTests.running()
        #expect(
            keeper.close(at: InstanceManagerTests.begin) == [
                .signal(InstanceManagerTests.web, process: 10, isLast: false)
            ])
        _ = keeper.ended(InstanceManagerTests.web, .killed(signal: 15), at: InstanceManagerTests.begin)
        #expect(keeper.orders(at: InstanceManagerTests.begin) == [] && keeper.next == nil)
        #expect(keeper.kept[InstanceManagerTests.web]?.isWanted == true)
    }

    @Test("the next runner starts nothing that runs, and goes on ending what was to end")
    func recalls() {
        var keeper = InstanceManager()
        #expect(
            keeper.recall(
                InstanceManagerTests.spec(), by: InstanceManagerTests.placement, isWanted: true, process: 10,
                at: InstanceManagerTests.begin) == [])
        #expect(keeper.orders(at: InstanceManagerTests.begin) == [])
        let ending = keeper.recall(
            InstanceManagerTests.spec(), by: InstanceManagerTests.placement, isWanted: false, process: 10,
            at: InstanceManagerTests.begin
        )
        #expect(ending == [.signal(InstanceManagerTests.web, process: 10, isLast: false)])
        _ = keeper.recall(
            InstanceManagerTests.spec(), by: InstanceManagerTests.placement, isWanted: true, process: nil,
            at: InstanceManagerTests.begin
        )
        #expect(keeper.orders(at: InstanceManagerTests.begin) == [.start(InstanceManagerTests.web)])
    }
}
