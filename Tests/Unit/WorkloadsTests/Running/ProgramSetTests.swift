import Primitives
import Testing

@testable import Workloads

@Suite struct ProgramSetTests {
    private static let begin = MonotonicTime(nanoseconds: 1_000_000_000_000)
    private static let signal15: ProgramSupervisor.Action = .signal(15)

    /// `a` and `b`, both started.
    private static func running(
        _ ends: String, a: WorkloadSpec.RestartPolicy = .never, b: WorkloadSpec.RestartPolicy = .never
    ) -> ProgramSupervisor {
        var programs = [
            WorkloadProgram(name: "a", command: ["a"]), WorkloadProgram(name: "b", command: ["b"]),
        ]
        (programs[0].restart, programs[1].restart) = (a, b)
        var set = ProgramSupervisor(programs, ends: ends, at: begin)
        #expect(set.takeDueActions(at: begin) == [.start(0), .start(1)])
        set.recordProgramStart(0, at: begin)
        set.recordProgramStart(1, at: begin)
        #expect(set.takeDueActions(at: begin) == [] && set.nextDeadline == nil && set.outcome == nil)
        return set
    }

    @Test("a program that keeps exiting at once is restarted with backoff, while the others run on")
    func pauses() throws {
        var set = Self.running("all", a: .always)
        var now = Self.begin
        var pauses: [UInt64] = []
        for _ in 0..<12 {
            set.recordProgramExit(0, waitStatus: 1 << 8, at: now)
            let next = try #require(set.nextDeadline)
            pauses.append((next - now).milliseconds)
            now = next
            #expect(set.takeDueActions(at: now) == [.start(0)])
            set.recordProgramStart(0, at: now)
        }
        #expect(pauses.prefix(3) == [100, 200, 400] && pauses.suffix(2) == [60_000, 60_000])
        // A program that has run for a minute resets its backoff.
        set.recordProgramExit(0, waitStatus: 0, at: now + .seconds(60))
        #expect(set.nextDeadline == now + .seconds(60) + .milliseconds(100))
        let standing = set.programStatuses(at: now, wallMilliseconds: 5_000)[0]
        #expect(
            standing
                == ProgramStatus(
                    name: "a", isRunning: false, startsAgain: true, since: 0, restarts: 12, lastEnd: 0))
        let standings = set.programStatuses(at: now, wallMilliseconds: 5_000)
        #expect(ProgramStatus.decodeList(ProgramStatus.encodeList(standings)) == standings)
    }

    @Test("a program waits for its dependencies, and a helper is stopped when the others end")
    func needs() throws {
        func set(_ restart: WorkloadSpec.RestartPolicy) throws -> ProgramSupervisor {
            var programs = ["main", "first", "second"].map { WorkloadProgram(name: $0, command: ["x"]) }
            programs[0].needs = [try .init(parsing: "second")]
            programs[0].restart = .never
            programs[1].restart = restart
            programs[2].needs = [try .init(parsing: "first:completed")]
            programs[2].isHelper = true
            return ProgramSupervisor(programs, ends: "all", at: Self.begin)
        }
        var pod = try set(.onFailure)
        #expect(pod.takeDueActions(at: Self.begin) == [.start(1)])
        pod.recordProgramStart(1, at: Self.begin)
        #expect(pod.takeDueActions(at: Self.begin) == [] && pod.nextDeadline == nil)
        pod.recordProgramExit(1, waitStatus: 1 << 8, at: Self.begin)
        let again = try #require(pod.nextDeadline)
        #expect(pod.takeDueActions(at: again) == [.start(1)])
        pod.recordProgramStart(1, at: again)
        pod.recordProgramExit(1, waitStatus: 0, at: again)
        #expect(pod.takeDueActions(at: again) == [.start(2)])
        pod.recordProgramStart(2, at: again)
        #expect(pod.takeDueActions(at: again) == [.start(0)])
        pod.recordProgramStart(0, at: again)
        pod.recordProgramExit(0, waitStatus: 3 << 8, at: again)
        #expect(pod.takeDueActions(at: again) == [Self.signal15] && pod.outcome == nil)
        pod.recordProgramExit(2, waitStatus: 15, at: again)
        #expect(pod.takeDueActions(at: again) == [] && pod.outcome == 3 << 8)

        // A program that can't start any more is over, with the reason's exit code.
        var failed = try set(.never)
        _ = failed.takeDueActions(at: Self.begin)
        failed.recordProgramStart(1, at: Self.begin)
        failed.recordProgramExit(1, waitStatus: 4 << 8, at: Self.begin)
        #expect(failed.takeDueActions(at: Self.begin) == [] && failed.outcome == 4 << 8)
    }

    @Test("a workload ends when all, any or a named one of its programs exit, with the deciding exit status")
    func ends() {
        var all = Self.running("all")
        all.recordProgramExit(0, waitStatus: 3 << 8, at: Self.begin)
        #expect(all.takeDueActions(at: Self.begin) == [] && all.outcome == nil)
        all.recordProgramExit(1, waitStatus: 0, at: Self.begin)
        #expect(all.takeDueActions(at: Self.begin) == [] && all.outcome == 3 << 8)

        var any = Self.running("any")
        any.recordProgramExit(1, waitStatus: 2 << 8, at: Self.begin)
        #expect(any.takeDueActions(at: Self.begin) == [Self.signal15] && any.outcome == nil)
        any.recordProgramExit(0, waitStatus: 15, at: Self.begin)
        #expect(any.takeDueActions(at: Self.begin) == [] && any.outcome == 2 << 8)

        var named = Self.running("b", a: .always)
        named.recordProgramExit(0, waitStatus: 0, at: Self.begin)
        #expect(named.takeDueActions(at: Self.begin + .milliseconds(100)) == [.start(0)])
        named.recordProgramStart(0, at: Self.begin)
        named.recordProgramExit(1, waitStatus: 9, at: Self.begin)
        #expect(named.takeDueActions(at: Self.begin) == [Self.signal15])
        // A program that ignores the signal is left behind.
        #expect(named.nextDeadline == Self.begin + Limits.programsEndingDuration)
        #expect(
            named.takeDueActions(at: Self.begin + Limits.programsEndingDuration) == [] && named.outcome == 9)
    }

    @Test("no program restarts once the workload is asked to stop")
    func asked() {
        var set = Self.running("all", a: .always, b: .always)
        set.recordProgramExit(1, waitStatus: 1 << 8, at: Self.begin)
        set.beginStopping()
        #expect(set.nextDeadline == nil && set.takeDueActions(at: Self.begin) == [] && set.outcome == nil)
        set.recordProgramExit(0, waitStatus: 15, at: Self.begin)
        #expect(set.takeDueActions(at: Self.begin) == [] && set.outcome == 15)
    }
}
