import Primitives
import Testing

@testable import Workloads

@Suite struct ProgramSetTests {
    private static let begin = MonotonicTime(nanoseconds: 1_000_000_000_000)
    private static let signal15: ProgramSet.Order = .signal(15)

    /// `a` and `b`, both started.
    private static func running(
        _ ends: String, a: WorkloadSpec.Restart = .never, b: WorkloadSpec.Restart = .never
    ) -> ProgramSet {
        var programs = [
            WorkloadProgram(name: "a", command: ["a"]), WorkloadProgram(name: "b", command: ["b"]),
        ]
        (programs[0].restart, programs[1].restart) = (a, b)
        var set = ProgramSet(programs, ends: ends, at: begin)
        #expect(set.orders(at: begin) == [.start(0), .start(1)])
        set.started(0, at: begin)
        set.started(1, at: begin)
        #expect(set.orders(at: begin) == [] && set.next == nil && set.outcome == nil)
        return set
    }

    @Test("a program that keeps exiting at once is restarted with backoff, while the others run on")
    func pauses() throws {
        var set = Self.running("all", a: .always)
        var now = Self.begin
        var pauses: [UInt64] = []
        for _ in 0..<12 {
            set.ended(0, 1 << 8, at: now)
            let next = try #require(set.next)
            pauses.append((next - now).milliseconds)
            now = next
            #expect(set.orders(at: now) == [.start(0)])
            set.started(0, at: now)
        }
        #expect(pauses.prefix(3) == [100, 200, 400] && pauses.suffix(2) == [60_000, 60_000])
        // A program that has run for a minute resets its backoff.
        set.ended(0, 0, at: now + .seconds(60))
        #expect(set.next == now + .seconds(60) + .milliseconds(100))
        let standing = set.standings(at: now, wall: 5_000)[0]
        #expect(
            standing
                == ProgramStatus(
                    name: "a", isRunning: false, startsAgain: true, since: 0, restarts: 12, lastEnd: 0))
        let standings = set.standings(at: now, wall: 5_000)
        #expect(ProgramStatus.read(ProgramStatus.encoded(standings)) == standings)
    }

    @Test("a program waits for its dependencies, and a helper is stopped when the others end")
    func needs() throws {
        func set(_ restart: WorkloadSpec.Restart) throws -> ProgramSet {
            var programs = ["main", "first", "second"].map { WorkloadProgram(name: $0, command: ["x"]) }
            programs[0].needs = [try .init(parsing: "second")]
            programs[0].restart = .never
            programs[1].restart = restart
            programs[2].needs = [try .init(parsing: "first:completed")]
            programs[2].isHelper = true
            return ProgramSet(programs, ends: "all", at: Self.begin)
        }
        var pod = try set(.onFailure)
        #expect(pod.orders(at: Self.begin) == [.start(1)])
        pod.started(1, at: Self.begin)
        #expect(pod.orders(at: Self.begin) == [] && pod.next == nil)
        pod.ended(1, 1 << 8, at: Self.begin)
        let again = try #require(pod.next)
        #expect(pod.orders(at: again) == [.start(1)])
        pod.started(1, at: again)
        pod.ended(1, 0, at: again)
        #expect(pod.orders(at: again) == [.start(2)])
        pod.started(2, at: again)
        #expect(pod.orders(at: again) == [.start(0)])
        pod.started(0, at: again)
        pod.ended(0, 3 << 8, at: again)
        #expect(pod.orders(at: again) == [Self.signal15] && pod.outcome == nil)
        pod.ended(2, 15, at: again)
        #expect(pod.orders(at: again) == [] && pod.outcome == 3 << 8)

        // A program that can't start any more is over, with the reason's exit code.
        var failed = try set(.never)
        _ = failed.orders(at: Self.begin)
        failed.started(1, at: Self.begin)
        failed.ended(1, 4 << 8, at: Self.begin)
        #expect(failed.orders(at: Self.begin) == [] && failed.outcome == 4 << 8)
    }

    @Test("a workload ends when all, any or a named one of its programs exit, with the deciding exit status")
    func ends() {
        var all = Self.running("all")
        all.ended(0, 3 << 8, at: Self.begin)
        #expect(all.orders(at: Self.begin) == [] && all.outcome == nil)
        all.ended(1, 0, at: Self.begin)
        #expect(all.orders(at: Self.begin) == [] && all.outcome == 3 << 8)

        var any = Self.running("any")
        any.ended(1, 2 << 8, at: Self.begin)
        #expect(any.orders(at: Self.begin) == [Self.signal15] && any.outcome == nil)
        any.ended(0, 15, at: Self.begin)
        #expect(any.orders(at: Self.begin) == [] && any.outcome == 2 << 8)

        var named = Self.running("b", a: .always)
        named.ended(0, 0, at: Self.begin)
        #expect(named.orders(at: Self.begin + .milliseconds(100)) == [.start(0)])
        named.started(0, at: Self.begin)
        named.ended(1, 9, at: Self.begin)
        #expect(named.orders(at: Self.begin) == [Self.signal15])
        // A program that ignores the signal is left behind.
        #expect(named.next == Self.begin + Limits.programsEndingDuration)
        #expect(named.orders(at: Self.begin + Limits.programsEndingDuration) == [] && named.outcome == 9)
    }

    @Test("no program restarts once the workload is asked to stop")
    func asked() {
        var set = Self.running("all", a: .always, b: .always)
        set.ended(1, 1 << 8, at: Self.begin)
        set.end()
        #expect(set.next == nil && set.orders(at: Self.begin) == [] && set.outcome == nil)
        set.ended(0, 15, at: Self.begin)
        #expect(set.orders(at: Self.begin) == [] && set.outcome == 15)
    }
}
