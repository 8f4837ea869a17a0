import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Checks of several programs") struct ProgramChecksTests {
    private static let (web, begin) = (InstanceSupervisorTests.web, InstanceSupervisorTests.begin)

    private static func check(_ port: UInt16) -> HealthCheck {
        var check = HealthCheck(test: .probe(ServiceProbe(port: port, path: nil)))
        (check.interval, check.retries, check.startInterval) = (.seconds(1), 2, .seconds(1))
        return check
    }

    /// Runs as process 10: `page` with both checks, and `queue` with one of its readiness.
    private static func keeper() -> InstanceSupervisor {
        var spec = InstanceSupervisorTests.spec()
        spec.readiness = .programs
        spec.checks = [
            ProgramChecks(program: "page", health: check(1), readiness: check(2)),
            ProgramChecks(program: "queue", health: nil, readiness: check(3)),
        ]
        var keeper = InstanceSupervisor()
        _ = keeper.keep(spec, by: InstanceSupervisorTests.placement, at: begin)
        _ = keeper.orders(at: begin)
        keeper.started(web, process: 10, at: begin)
        return keeper
    }

    @Test("callers find the workload while all its programs are ready")
    func readiness() throws {
        var keeper = Self.keeper()
        let now = Self.begin + .milliseconds(100)
        let questions: [InstanceSupervisor.Question] = [
            .healthOf("page"), .readinessOf("page"), .readinessOf("queue"),
        ]
        #expect(keeper.orders(at: now) == questions.map { .check(Self.web, process: 10, of: $0) })
        func tell(_ isReady: Bool) -> [InstanceSupervisor.Order] {
            [.tell(Self.web, process: 10, isReady: isReady)]
        }
        #expect(
            keeper.checked(Self.web, process: 10, of: .readinessOf("page"), .well, at: now) == tell(false))
        #expect(keeper.kept[Self.web]?.isReady == false)
        #expect(
            keeper.checked(Self.web, process: 10, of: .readinessOf("queue"), .well, at: now) == tell(true))
        #expect(keeper.checked(Self.web, process: 10, of: .healthOf("page"), .well, at: now) == [])
        #expect(keeper.kept[Self.web]?.report(at: now).health?.state == .healthy)
        _ = keeper.orders(at: now + .seconds(1))
        let later = now + .seconds(1)
        #expect(
            keeper.checked(Self.web, process: 10, of: .readinessOf("queue"), .ill("full"), at: later)
                == tell(true))
        _ = keeper.orders(at: later + .seconds(1))
        #expect(
            keeper.checked(
                Self.web, process: 10, of: .readinessOf("queue"), .ill("full"), at: later + .seconds(1))
                == tell(false))
        #expect(keeper.kept[Self.web]?.report(at: later).health?.reason == "queue: full")
    }

    @Test("one that is unhealthy is ended alone, and has its time to begin anew")
    func health() throws {
        var keeper = Self.keeper()
        var now = Self.begin
        var ends: [InstanceSupervisor.Order] = []
        for _ in 0..<100 where ends.isEmpty {
            now = try #require(keeper.next)
            for case .check(_, _, let question) in keeper.orders(at: now) {
                let answer: HealthWatch.Answer = question == .healthOf("page") ? .ill("no") : .well
                ends += keeper.checked(Self.web, process: 10, of: question, answer, at: now).filter {
                    if case .end = $0 { true } else { false }
                }
            }
        }
        #expect(ends == [.end(Self.web, process: 10, program: "page")])
        #expect(keeper.kept[Self.web]?.phase == .running(process: 10, since: Self.begin))
        #expect(keeper.kept[Self.web]?.report(at: now).health?.state == .starting)
    }
}
