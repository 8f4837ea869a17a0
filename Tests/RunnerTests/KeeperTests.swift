import Primitives
import SidecarProtocol
import Testing

@testable import Runner

@Suite struct KeeperTests {
    static let name = try! WorkloadName(namespace: "default", name: "web")
    static let web = Slot(name)
    static let begin = MonotonicTime(nanoseconds: 1_000_000_000_000)
    static let placement = Keeper.Placement(.host, epoch: 1, version: 1)

    static func wish(_ restart: Wish.Restart = .always) -> Wish {
        var wish = Wish(workload: name, configuration: [1], source: "/web.yaml", folder: "/")
        wish.restart = restart
        return wish
    }

    /// A keeper whose workload runs as process 10.
    static func running(_ restart: Wish.Restart = .always) -> Keeper {
        var keeper = Keeper()
        #expect(keeper.keep(wish(restart), by: KeeperTests.placement, at: begin) == [])
        #expect(keeper.orders(at: begin) == [.start(web)])
        keeper.started(web, process: 10, at: begin)
        #expect(keeper.orders(at: begin) == [] && keeper.next == nil)
        return keeper
    }

    @Test("a program that ends at once for ever is started ever more seldom, and at least once a minute")
    func pauses() throws {
        var keeper = KeeperTests.running()
        var now = KeeperTests.begin
        var pauses: [UInt64] = []
        for _ in 0..<14 {
            #expect(keeper.ended(KeeperTests.web, .exited(code: 1, said: "no"), at: now) == [])
            let next = try #require(keeper.next)
            #expect(keeper.orders(at: now) == [])
            pauses.append((next - now).milliseconds)
            now = next
            #expect(keeper.orders(at: now) == [.start(KeeperTests.web)])
            keeper.started(KeeperTests.web, process: 11, at: now)
        }
        #expect(pauses.prefix(4) == [100, 200, 400, 800] && pauses.suffix(3) == [60_000, 60_000, 60_000])
        let report = try #require(keeper.kept[KeeperTests.web]).report(at: now)
        #expect(report.restarts == 14 && report.lastEnd == "exit code 1: no" && report.process == 11)
        // One that has run for a minute is no longer one that ends at once.
        now = now + .seconds(60)
        _ = keeper.ended(KeeperTests.web, .killed(signal: 11), at: now)
        #expect(keeper.next == now + .milliseconds(100))
    }

    @Test("what can't be started is tried again as what ends at once")
    func notStarted() {
        var keeper = Keeper()
        _ = keeper.keep(KeeperTests.wish(), by: KeeperTests.placement, at: KeeperTests.begin)
        _ = keeper.orders(at: KeeperTests.begin)
        _ = keeper.ended(KeeperTests.web, .notStarted("no space"), at: KeeperTests.begin)
        #expect(keeper.next == KeeperTests.begin + .milliseconds(100))
        #expect(keeper.kept[KeeperTests.web]?.report(at: KeeperTests.begin).state == .waiting)
    }

    @Test(
        "the restart policy decides by how it ended",
        arguments: [
            (Wish.Restart.always, ProcessEnd.exited(code: 0, said: ""), true),
            (.onFailure, .exited(code: 0, said: ""), false), (.onFailure, .exited(code: 1, said: ""), true),
            (.onFailure, .killed(signal: 15), false), (.onFailure, .killed(signal: 9), true),
            (.never, .exited(code: 1, said: ""), false), (.always, .unseen, true),
            (.onFailure, .unseen, true),
        ])
    func policy(_ restart: Wish.Restart, _ end: ProcessEnd, _ startsAgain: Bool) {
        var keeper = KeeperTests.running(restart)
        _ = keeper.ended(KeeperTests.web, end, at: KeeperTests.begin)
        #expect((keeper.next != nil) == startsAgain)
        let state = keeper.kept[KeeperTests.web]?.report(at: KeeperTests.begin).state
        #expect(state == (startsAgain ? .waiting : .ended))
    }

    @Test("a stop asks, then kills once the patience is over, and nothing starts again")
    func stops() {
        var keeper = KeeperTests.running()
        let asked = keeper.stop(KeeperTests.web, at: KeeperTests.begin)
        #expect(asked == [.signal(KeeperTests.web, process: 10, isLast: false)])
        #expect(keeper.next == KeeperTests.begin + Limits.endingSpan)
        let late = KeeperTests.begin + Limits.endingSpan
        #expect(keeper.orders(at: late) == [.signal(KeeperTests.web, process: 10, isLast: true)])
        #expect(keeper.orders(at: late) == [])
        _ = keeper.ended(KeeperTests.web, .killed(signal: 9), at: late)
        #expect(keeper.next == nil)
        #expect(keeper.kept[KeeperTests.web]?.report(at: late).state == .stopped)
        _ = keeper.restart(KeeperTests.web, at: late)
        #expect(keeper.orders(at: late) == [.start(KeeperTests.web)])
    }

    @Test("another wish restarts what runs only where it has to, and without a pause")
    func changes() {
        var keeper = KeeperTests.running()
        #expect(
            keeper.update(
                KeeperTests.web, to: KeeperTests.wish(), by: KeeperTests.placement, at: KeeperTests.begin)
                == [])
        #expect(keeper.next == nil)
        let asked = keeper.keep(KeeperTests.wish(), by: KeeperTests.placement, at: KeeperTests.begin)
        #expect(asked == [.signal(KeeperTests.web, process: 10, isLast: false)])
        let later = KeeperTests.begin + .seconds(1)
        _ = keeper.ended(KeeperTests.web, .killed(signal: 15), at: later)
        #expect(keeper.orders(at: later) == [.start(KeeperTests.web)])
    }

    @Test("what is forgotten goes once it has ended, and comes back where it is wished for meanwhile")
    func forgets() {
        var keeper = KeeperTests.running()
        _ = keeper.forget(KeeperTests.web, at: KeeperTests.begin)
        var wishedAgain = keeper
        #expect(
            keeper.ended(KeeperTests.web, .killed(signal: 15), at: KeeperTests.begin)
                == [.remove(KeeperTests.web)])
        #expect(keeper.kept.isEmpty)
        _ = wishedAgain.keep(KeeperTests.wish(), by: KeeperTests.placement, at: KeeperTests.begin)
        #expect(wishedAgain.ended(KeeperTests.web, .killed(signal: 15), at: KeeperTests.begin) == [])
        #expect(wishedAgain.orders(at: KeeperTests.begin) == [.start(KeeperTests.web)])
        #expect(wishedAgain.forget(KeeperTests.web, at: KeeperTests.begin) == [.remove(KeeperTests.web)])
        #expect(wishedAgain.kept.isEmpty)
    }

    @Test("at the host's end all are ended, none is started, and all stay wanted")
    func closes() {
        var keeper = KeeperTests.running()
        #expect(
            keeper.close(at: KeeperTests.begin) == [.signal(KeeperTests.web, process: 10, isLast: false)])
        _ = keeper.ended(KeeperTests.web, .killed(signal: 15), at: KeeperTests.begin)
        #expect(keeper.orders(at: KeeperTests.begin) == [] && keeper.next == nil)
        #expect(keeper.kept[KeeperTests.web]?.isWanted == true)
    }

    @Test("the next runner starts nothing that runs, and goes on ending what was to end")
    func recalls() {
        var keeper = Keeper()
        #expect(
            keeper.recall(
                KeeperTests.wish(), by: KeeperTests.placement, isWanted: true, process: 10,
                at: KeeperTests.begin) == [])
        #expect(keeper.orders(at: KeeperTests.begin) == [])
        let ending = keeper.recall(
            KeeperTests.wish(), by: KeeperTests.placement, isWanted: false, process: 10, at: KeeperTests.begin
        )
        #expect(ending == [.signal(KeeperTests.web, process: 10, isLast: false)])
        _ = keeper.recall(
            KeeperTests.wish(), by: KeeperTests.placement, isWanted: true, process: nil, at: KeeperTests.begin
        )
        #expect(keeper.orders(at: KeeperTests.begin) == [.start(KeeperTests.web)])
    }
}
