import Orders
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite struct HealthWatchTests {
    static let begin = InstanceSupervisorTests.begin

    private static func check(restarts: Bool = true) -> HealthCheck {
        var check = HealthCheck(test: .probe(HealthCheckPortProbe(port: 80, path: "/")))
        check.interval = .seconds(10)
        check.timeout = .seconds(2)
        check.retries = 3
        check.restarts = restarts
        return check
    }

    @Test("a start period of an hour allows hundreds of failed checks")
    func longStart() {
        var check = Self.check()
        check.startPeriod = .seconds(3_600)
        var watch = HealthTracker(check, at: Self.begin)
        var count = 0
        while !watch.finishCheck(.ill("refused"), at: watch.next) { count += 1 }
        #expect((720...740).contains(count))
    }

    @Test(
        "a starting program is checked with growing intervals, and is unhealthy only after its retries' time")
    func starts() {
        var watch = HealthTracker(Self.check(), at: Self.begin)
        var pauses: [UInt64] = []
        var now = Self.begin
        while watch.health.state == .starting {
            pauses.append((watch.next - now).milliseconds)
            now = watch.next
            watch.beginCheck(at: now)
            #expect(watch.next == now + .seconds(2))
            let isIll = watch.finishCheck(.ill("refused"), at: now)
            #expect(isIll == (watch.health.state == .unhealthy))
        }
        #expect(pauses.prefix(7) == [100, 100, 200, 400, 800, 1600, 3200] && pauses.last == 5000)
        #expect((now - Self.begin) >= .seconds(30) && (now - Self.begin) < .seconds(36))
        #expect(watch.health.reason == "refused")
    }

    @Test("failures count in a row, and what couldn't be asked counts for nothing")
    func counts() {
        var watch = HealthTracker(Self.check(), at: Self.begin)
        #expect(watch.finishCheck(.well, at: Self.begin) == false && watch.health.state == .healthy)
        #expect(watch.next == Self.begin + .seconds(10))
        for answer in [
            HealthTracker.HealthCheckResult.ill("1"), .ill("2"), .well, .ill("1"), .notAsked("full"),
            .notAsked("full"),
            .ill("2"),
        ] {
            #expect(watch.finishCheck(answer, at: Self.begin) == false)
            #expect(watch.health.state == .healthy)
        }
        #expect(watch.finishCheck(.ill("3"), at: Self.begin) && watch.health.state == .unhealthy)
        #expect(watch.finishCheck(.ill("4"), at: Self.begin) == false)
        #expect(watch.finishCheck(.well, at: Self.begin) == false && watch.health.state == .healthy)
    }

    @Test(
        "an unhealthy program is ended and started after a pause, unless its check says otherwise",
        arguments: [true, false])
    func restarts(_ restarts: Bool) throws {
        var spec = InstanceSupervisorTests.spec()
        spec.health = Self.check(restarts: restarts)
        var supervisor = InstanceSupervisor()
        _ = supervisor.ensureRunning(spec, by: InstanceSupervisorTests.placement, at: Self.begin)
        _ = supervisor.dueActions(at: Self.begin)
        supervisor.recordStart(InstanceSupervisorTests.web, process: 10, at: Self.begin)
        var now = Self.begin
        var orders: [InstanceSupervisor.Action] = []
        // Each check takes too long.
        for _ in 0..<100 where supervisor.kept[InstanceSupervisorTests.web]?.health?.health.state == .starting
        {
            now = try #require(supervisor.nextDeadline)
            orders = supervisor.dueActions(at: now)
        }
        let end: [InstanceSupervisor.Action] =
            restarts ? [.signal(InstanceSupervisorTests.web, process: 10, isLast: false)] : []
        #expect(orders == [.abandonCheck(InstanceSupervisorTests.web)] + end)
        // The result of an earlier process's check is ignored.
        #expect(supervisor.recordCheckResult(InstanceSupervisorTests.web, process: 9, .well, at: now) == [])
        guard restarts else {
            #expect(supervisor.kept[InstanceSupervisorTests.web]?.statusReport(at: now).state == .running)
            return
        }
        _ = supervisor.recordExit(InstanceSupervisorTests.web, .killed(signal: 15), at: now)
        let report = try #require(supervisor.kept[InstanceSupervisorTests.web]?.statusReport(at: now))
        #expect(report.state == .waiting && report.health == nil)
        #expect(report.lastEnd == "stopped as unhealthy: timed out after 2000 ms")
        #expect(supervisor.nextDeadline == now + .milliseconds(100))
    }

    @Test("a changed check is taken over while the program runs")
    func changes() {
        var supervisor = InstanceSupervisorTests.running()
        #expect(supervisor.nextDeadline == nil)
        var spec = InstanceSupervisorTests.spec()
        spec.health = Self.check()
        #expect(
            supervisor.updateSpecWithoutRestart(
                InstanceSupervisorTests.web, to: spec, by: InstanceSupervisorTests.placement, at: Self.begin)
                == [])
        #expect(supervisor.nextDeadline == Self.begin + .milliseconds(100))
        #expect(
            supervisor.dueActions(at: Self.begin + .milliseconds(100)) == [
                .check(InstanceSupervisorTests.web, process: 10)
            ])
    }

    @Test("a sidecar is told at each check whether callers are to find its program")
    func readiness() throws {
        var spec = InstanceSupervisorTests.spec()
        spec.readiness = .check(Self.check(restarts: false))
        var supervisor = InstanceSupervisor()
        let web = InstanceSupervisorTests.web
        let now = Self.begin + .milliseconds(100)
        _ = supervisor.ensureRunning(spec, by: InstanceSupervisorTests.placement, at: Self.begin)
        _ = supervisor.dueActions(at: Self.begin)
        supervisor.recordStart(web, process: 10, at: Self.begin)
        #expect(supervisor.kept[web]?.statusReport(at: now).isUnready == true)
        #expect(supervisor.dueActions(at: now) == [.check(web, process: 10, of: .readiness)])
        #expect(
            supervisor.recordCheckResult(web, process: 10, of: .readiness, .well, at: now) == [
                .tell(web, process: 10, isReady: true)
            ])
        #expect(supervisor.kept[web]?.statusReport(at: now).isUnready == false)
        // By its health, where the file says so.
        spec.health = Self.check(restarts: false)
        spec.readiness = .healthy
        #expect(
            supervisor.updateSpecWithoutRestart(
                InstanceSupervisorTests.web, to: spec, by: InstanceSupervisorTests.placement, at: now)
                == [])
        #expect(supervisor.dueActions(at: now + .milliseconds(100)) == [.check(web, process: 10)])
        #expect(
            supervisor.recordCheckResult(web, process: 10, .ill("no"), at: now) == [
                .tell(web, process: 10, isReady: false)
            ])
        spec.readiness = nil
        #expect(
            supervisor.updateSpecWithoutRestart(
                InstanceSupervisorTests.web, to: spec, by: InstanceSupervisorTests.placement, at: now)
                == [
                    .tell(web, process: 10, isReady: true)
                ])
    }
}
