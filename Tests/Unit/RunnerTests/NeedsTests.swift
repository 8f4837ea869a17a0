import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Needs on one host") struct NeedsTests {
    static func check() -> HealthCheck {
        var check = HealthCheck(test: .probe(HealthCheckPortProbe(port: 1, path: nil)))
        check.interval = .seconds(1)
        check.restarts = false
        return check
    }

    @Test("an unknown, stopped or circular dependency is reported immediately")
    func hopeless() throws {
        var host = LoneHost()
        let web = try LoneHost.spec("web", needs: ["db"])
        host.apply(web)
        #expect(host.progress(web).waitReason == .need(web.needs[0], .unknown) && host.running(web) == [])
        host.apply(try LoneHost.spec("db", instances: 0))
        #expect(host.progress(web).waitReason == .need(web.needs[0], .stopped))
        host.apply(try LoneHost.spec("db", needs: ["web"]))
        #expect(host.progress(web).waitReason == .need(web.needs[0], .waits(isStuck: true)))
    }

    @Test("a started dependency only has to run, whatever its health, and is checked again at each start")
    func started() throws {
        var host = LoneHost()
        var (web, database) = (try LoneHost.spec("web", needs: ["db"]), try LoneHost.spec("db"))
        (database.health, database.restart, web.restart) = (Self.check(), .never, .always)
        host.ill = ["db"]
        host.apply(web, database)
        #expect(host.running(web) == [1])
        host.end(Slot(database.workload), .exited(code: 1, said: ""))
        host.run(for: .seconds(1))
        #expect(host.running(web) == [1])
        host.end(Slot(web.workload), .exited(code: 1, said: ""))
        host.run(for: .seconds(5))
        #expect(host.running(web) == [] && host.progress(web).waitReason?.isStuck == true)
    }

    @Test("a healthy dependency blocks its dependent for as long as its check fails")
    func healthy() throws {
        var host = LoneHost()
        var database = try LoneHost.spec("db")
        let web = try LoneHost.spec("web", needs: ["db:healthy"])
        database.health = Self.check()
        host.ill = ["db"]
        host.apply(web, database)
        host.run(for: .seconds(1))
        #expect(host.running(web) == [] && host.progress(web).waitReason?.isStuck == false)
        host.run(for: .seconds(10))
        #expect(host.running(web) == [] && host.progress(web).waitReason?.isStuck == true)
        host.ill = []
        host.run(for: .seconds(2))
        #expect(host.running(web) == [1] && host.progress(web).state == .done)
    }

    @Test(
        "a completed dependency needs exit code 0, and any other exit is reported as stuck",
        arguments: [
            LauncherExitResult.exited(code: 3, said: "no table"), .killed(signal: 15),
            .exited(code: 0, said: ""),
        ])
    func completed(_ end: LauncherExitResult) throws {
        var host = LoneHost()
        var migration = try LoneHost.spec("migrate")
        let web = try LoneHost.spec("web", needs: ["migrate:completed"])
        migration.restart = .never
        host.apply(web, migration)
        host.run(for: .seconds(1))
        #expect(host.running(web) == [] && host.progress(web).waitReason?.isStuck == false)
        host.end(Slot(migration.workload), end)
        let isMet = end == .exited(code: 0, said: "")
        #expect(host.running(web) == (isMet ? [1] : []))
        #expect(host.progress(web).waitReason?.isStuck == (isMet ? nil : true))
    }

    @Test("a changed workload serves on until the new version of its migration has completed")
    func migration() throws {
        var host = LoneHost()
        var (web, migration) = (
            try LoneHost.spec("web", needs: ["migrate:completed"]), try LoneHost.spec("migrate")
        )
        migration.restart = .onFailure
        host.apply(migration, web)
        host.end(Slot(migration.workload), .exited(code: 0, said: ""))
        host.run(for: .seconds(1))
        (web.configuration, migration.configuration) = ([2], [2])
        host.apply(migration, web)
        host.run(for: .seconds(10))
        #expect(host.running(migration) == [2] && host.running(web) == [1])
        host.end(Slot(migration.workload), .exited(code: 0, said: ""))
        #expect(host.running(web) == [2])
    }

    @Test("a runner that follows another one runs nothing again that has completed")
    func recalled() throws {
        var host = LoneHost()
        var job = try LoneHost.spec("job")
        job.restart = .onFailure
        let placement = InstanceSupervisor.PlacementDecision(
            .host, epoch: 1, version: job.versionHash(restartCount: 0))
        _ = host.supervisor.adoptFromPreviousRunner(
            job, placement: placement, isWanted: true, process: nil, lastExit: .exited(code: 0, said: ""),
            at: host.now)
        host.apply(job)
        host.run(for: .seconds(1))
        #expect(host.running(job) == [] && host.progress(job).state == .done)
    }
}
