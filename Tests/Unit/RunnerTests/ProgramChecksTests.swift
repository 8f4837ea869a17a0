import Orders
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Checks of several programs") struct ProgramChecksTests {
    private static let (web, begin) = (InstanceSupervisorTests.web, InstanceSupervisorTests.begin)

    private static func check(_ port: UInt16) -> HealthCheck {
        var check = HealthCheck(test: .probe(HealthCheckPortProbe(port: port, path: nil)))
        check.interval = .seconds(1)
        check.retries = 2
        check.startInterval = .seconds(1)
        return check
    }

    /// Runs as process 10: `page` with both checks, and `queue` with one of its readiness.
    private static func supervisor() -> InstanceSupervisor {
        var spec = InstanceSupervisorTests.spec()
        spec.readiness = .programs
        spec.checks = [
            ProgramHealthChecks(program: "page", health: check(1), readiness: check(2)),
            ProgramHealthChecks(program: "queue", health: nil, readiness: check(3)),
        ]
        var supervisor = InstanceSupervisor()
        _ = supervisor.ensureRunning(spec, by: InstanceSupervisorTests.placement, at: begin)
        _ = supervisor.dueActions(at: begin)
        supervisor.recordStart(web, process: 10, at: begin)
        return supervisor
    }

    @Test("callers find the workload while all its programs are ready")
    func readiness() throws {
        var supervisor = Self.supervisor()
        let now = Self.begin + .milliseconds(100)
        let questions: [InstanceSupervisor.CheckKind] = [
            .healthOf("page"), .readinessOf("page"), .readinessOf("queue"),
        ]
        #expect(supervisor.dueActions(at: now) == questions.map { .check(Self.web, process: 10, of: $0) })
        func tell(_ isReady: Bool) -> [InstanceSupervisor.Action] {
            [.tell(Self.web, process: 10, isReady: isReady)]
        }
        #expect(
            supervisor.recordCheckResult(Self.web, process: 10, of: .readinessOf("page"), .well, at: now)
                == tell(false)
        )
        #expect(supervisor.kept[Self.web]?.isReady == false)
        #expect(
            supervisor.recordCheckResult(Self.web, process: 10, of: .readinessOf("queue"), .well, at: now)
                == tell(true)
        )
        #expect(
            supervisor.recordCheckResult(Self.web, process: 10, of: .healthOf("page"), .well, at: now) == [])
        #expect(supervisor.kept[Self.web]?.statusReport(at: now).health?.state == .healthy)
        _ = supervisor.dueActions(at: now + .seconds(1))
        let later = now + .seconds(1)
        #expect(
            supervisor.recordCheckResult(
                Self.web, process: 10, of: .readinessOf("queue"), .ill("full"), at: later)
                == tell(true))
        _ = supervisor.dueActions(at: later + .seconds(1))
        #expect(
            supervisor.recordCheckResult(
                Self.web, process: 10, of: .readinessOf("queue"), .ill("full"), at: later + .seconds(1))
                == tell(false))
        #expect(supervisor.kept[Self.web]?.statusReport(at: later).health?.reason == "queue: full")
    }

    @Test("an unhealthy program is stopped without the others, and gets a new start period")
    func health() throws {
        var supervisor = Self.supervisor()
        var now = Self.begin
        var ends: [InstanceSupervisor.Action] = []
        for _ in 0..<100 where ends.isEmpty {
            now = try #require(supervisor.nextDeadline)
            for case .check(_, _, let question) in supervisor.dueActions(at: now) {
                let answer: HealthTracker.HealthCheckResult =
                    question == .healthOf("page") ? .ill("no") : .well
                ends += supervisor.recordCheckResult(Self.web, process: 10, of: question, answer, at: now)
                    .filter {
                        if case .end = $0 { true } else { false }
                    }
            }
        }
        #expect(ends == [.end(Self.web, process: 10, program: "page")])
        #expect(supervisor.kept[Self.web]?.phase == .running(process: 10, since: Self.begin))
        #expect(supervisor.kept[Self.web]?.statusReport(at: now).health?.state == .starting)
    }
}
