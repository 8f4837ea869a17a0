import Identity
import Primitives
import SeededInput
import Testing
import Workloads

@testable import Placement
@testable import Runner

@Suite("The runs of jobs")
struct JobRunTests {
    private let name = InstanceSupervisorTests.name
    private let slot = InstanceSupervisorTests.web
    private let wall = WallTime(seconds: 1_000)

    private func job(_ restart: WorkloadSpec.RestartPolicy, _ change: (inout JobSettings) -> Void = { _ in })
        -> WorkloadSpec
    {
        var spec = InstanceSupervisorTests.spec(restart)
        spec.job.isDeclared = true
        change(&spec.job)
        return spec
    }

    @Test("retries are used up by the program's failures alone")
    func retries() {
        var host = LoneHost()
        let spec = job(.onFailure) { $0.retries = 2 }
        host.apply(spec)
        for end in [
            LauncherExitResult.notStarted("no image"), .exited(code: 1, said: ""), .exited(code: 1, said: ""),
        ] {
            host.end(slot, end)
            host.run(for: .seconds(2))
            #expect(host.running(spec) == [1])
        }
        host.end(slot, .exited(code: 1, said: ""))
        host.run(for: .seconds(70))
        #expect(host.running(spec).isEmpty && host.supervisor.kept[slot]?.runState == .exited(code: 1))
    }

    @Test("a deadline ends a run in a try or between two, and that of a try leads to the next one")
    func deadlines() {
        let begin = InstanceSupervisorTests.begin
        for isRunning in [true, false] {
            var supervisor = InstanceSupervisor()
            let spec = job(.onFailure) {
                ($0.retries, $0.deadline, $0.tryDeadline) = (
                    9, .seconds(isRunning ? 5 : 4), .milliseconds(3_500)
                )
            }
            _ = supervisor.ensureRunning(spec, by: InstanceSupervisorTests.placement, at: begin)
            supervisor.recordStart(slot, process: 1, at: begin)
            #expect(supervisor.nextDeadline == begin + .milliseconds(3_500))
            #expect(
                supervisor.dueActions(at: begin + .milliseconds(3_500)) == [
                    .signal(slot, process: 1, isLast: false)
                ])
            _ = supervisor.recordExit(slot, .expired, at: begin + .milliseconds(3_500))
            if isRunning {
                #expect(supervisor.dueActions(at: begin + .milliseconds(4_300)) == [.start(slot)])
                supervisor.recordStart(slot, process: 2, at: begin + .milliseconds(4_300))
                #expect(
                    supervisor.dueActions(at: begin + .seconds(5)) == [
                        .signal(slot, process: 2, isLast: false)
                    ])
                _ = supervisor.recordExit(slot, .expired, at: begin + .seconds(5))
            }
            #expect(supervisor.dueActions(at: begin + .seconds(5)).isEmpty && supervisor.nextDeadline == nil)
            #expect(supervisor.kept[slot]?.runState == .expired)
        }
    }

    @Test("a service without restart that crashes leaves no record, so that another host may start it")
    func servers() {
        for (end, state) in [
            (LauncherExitResult.killed(signal: 9), JobRunRecord.State?.none),
            (.exited(code: 0, said: ""), .exited(code: 0)),
        ] {
            var supervisor = InstanceSupervisorTests.running(.never)
            _ = supervisor.recordExit(slot, end, at: InstanceSupervisorTests.begin)
            #expect(supervisor.kept[slot]?.runState == state)
        }
    }

    @Test(
        "a run keeps its id through a change that needs no start, and gets another by a restart or a new apply"
    )
    func ids() {
        var spec = job(.never)
        spec.statedLaunchVersion = 7
        var (live, again) = (spec, spec)
        live.configuration = [2]
        again.configuration = []
        again.appendSaltToConfiguration([1])
        #expect(
            live.jobRunID(forTurn: 0) == spec.jobRunID(forTurn: 0)
                && live.versionHash(restartCount: 0) != spec.versionHash(restartCount: 0))
        #expect(
            Set([
                spec.jobRunID(forTurn: 0), spec.jobRunID(forTurn: 1), again.jobRunID(forTurn: 0),
                job(.always).jobRunID(forTurn: 0),
            ])
            .count == 4)
    }

    @Test(
        "no host starts a job run that it knows has begun, and all hosts learn how it ended",
        arguments: 1...200 as ClosedRange<UInt64>)
    func gossip(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var ledgers = [JobRunLedger](repeating: JobRunLedger(), count: 4)
        for index in ledgers.indices { ledgers[index].setRunIDAndDropOtherRuns(5, of: name) }
        /// The hosts that the record of the start has reached, by whichever way.
        var knowing: Set<Int> = [0]
        var hasEnded = false
        ledgers[0].recordState(.begun, of: slot, on: "h0", at: wall)
        func tell(_ from: Int, _ to: Int) throws {
            var status = HostStatus(host: "h\(from)", begun: 1)
            status.details.runs = ledgers[from].records
            ledgers[to].mergeRecords(from: try HostStatus(canonical: status.encoded()))
            if knowing.contains(from) { knowing.insert(to) }
        }
        for _ in 0..<20 {
            let (one, other) = (Int(random.next() % 4), Int(random.next() % 4))
            try tell(one, other)
            if !hasEnded, random.next() % 8 == 0 {
                ledgers[0].recordState(.exited(code: 3), of: slot, on: "h0", at: wall)
                hasEnded = true
            }
            var supervisor = InstanceSupervisor()
            let now = InstanceSupervisorTests.begin
            _ = supervisor.ensureRunning(job(.never), by: InstanceSupervisorTests.placement, at: now)
            if let record = ledgers[one][slot] {
                _ = supervisor.applyJobRunRecord(record, in: slot, age: .seconds(0), at: now)
            }
            #expect(supervisor.dueActions(at: now).isEmpty == knowing.contains(one))
        }
        for index in 1..<4 { try tell(index - 1, index) }
        #expect(ledgers.allSatisfy { $0[slot]?.state == (hasEnded ? .exited(code: 3) : .begun) })
        ledgers[1].setRunIDAndDropOtherRuns(6, of: name)
        try tell(0, 1)
        #expect(ledgers[1].records.isEmpty)
    }

    @Test("a scheduled run that another host has made isn't repeated, unless that host's clock was far ahead")
    func schedule() throws {
        var schedule = Schedule()
        try schedule.parseSetting("@every 60s")
        for (followed, due) in [(wall + .seconds(60), [WorkloadName]()), (wall + .seconds(9_000), [name])] {
            var timetable = JobTimetable()
            timetable.setSchedule(schedule, of: name, at: wall) { _, _ in 0 }
            timetable.skipScheduledRuns(of: name, until: followed, at: wall + .seconds(70)) { _, _ in 0 }
            #expect(
                timetable.takeDueWorkloads(at: wall + .seconds(70), excluding: [name]) { _, _ in 0 }.isEmpty)
            #expect(timetable.takeDueWorkloads(at: wall + .seconds(70)) { _, _ in 0 } == due)
        }
    }
}
