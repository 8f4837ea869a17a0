import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Changes on one host") struct ChangeTests {
    /// Three instances that have proved their version.
    private func running(_ change: (inout WorkloadSpec) -> Void = { _ in }) throws -> (LoneHost, WorkloadSpec)
    {
        var (host, web) = (LoneHost(), try LoneHost.spec("web", instances: 3))
        change(&web)
        host.apply(web)
        host.run(for: .seconds(6))
        #expect(host.running(web) == [1, 1, 1])
        web.configuration = [2]
        return (host, web)
    }

    @Test("instances change one after the other, each once the one before has run for 5 s")
    func instances() throws {
        var (host, web) = try running()
        host.apply(web)
        host.run(for: .milliseconds(4_900))
        #expect(host.running(web) == [2, 1, 1] && host.progress(web).waitReason?.isStuck == false)
        host.run(for: .milliseconds(200))
        #expect(host.running(web) == [2, 2, 1])
        host.run(for: .seconds(6))
        #expect(host.running(web) == [2, 2, 2] && host.progress(web).state == .done)
        web.placement.count = .number(1)
        host.apply(web)
        #expect(host.running(web) == [2])
    }

    @Test("a first instance that doesn't stay up stops the change, and the others go on as before")
    func failedChange() throws {
        var (host, web) = try running()
        let first = Slot(web.workload)
        let second = Slot(web.workload, 1)
        host.apply(web)
        for round in 0..<5 as Range<UInt64> {
            // Longer than a program that has started well, and shorter than one that has shown that it works.
            host.run(for: WorkloadSpec.RestartPolicy.restartDelay(afterFailures: max(1, round)) + .seconds(4))
            host.end(first, .exited(code: 3, said: "no config"))
            #expect(host.running(web) == [1, 1])
            guard case .failed(let instance) = host.progress(web).state else { throw Failure() }
            #expect(instance.slot == first)
        }
        // Another instance that ends restarts with its old version.
        host.end(second, .killed(signal: 9))
        host.run(for: .milliseconds(200))
        #expect(
            host.supervisor.kept[second]?.isRunning == true
                && host.supervisor.kept[second]?.spec.configuration == [1]
        )
        // Another version is tried at once.
        web.configuration = [3]
        host.apply(web)
        #expect(
            host.supervisor.kept[first]?.isRunning == true
                && host.supervisor.kept[first]?.spec.configuration == [3])
    }

    private struct Failure: Error {}

    @Test("instances that do their work and end change one after the other, too")
    func completed() throws {
        var (host, web) = try running { $0.restart = .onFailure }
        host.apply(web)
        for number in 0..<3 as Range<UInt32> {
            #expect(host.running(web) == [2] + Array(repeating: 1, count: 2 - Int(number)))
            host.end(Slot(web.workload, number), .exited(code: 0, said: ""))
        }
        #expect(host.running(web) == [] && host.progress(web).state == .done)
    }

    @Test("a ready instance is updated only while enough others are ready, and an unready one immediately")
    func budget() throws {
        var (host, web) = try running { web in
            web.placement.budget = AvailabilityBudget(.number(2))
            web.readiness = .check(NeedsTests.check())
        }
        host.ill = ["default/web.3"]
        host.run(for: .seconds(5))
        host.apply(web)
        host.run(for: .seconds(5))
        #expect(host.running(web) == [1, 1, 2])
        host.ill = []
        host.run(for: .seconds(5))
        #expect(host.running(web) == [2, 2, 2])
    }

    @Test("a version that running programs have taken over restarts nothing")
    func live() throws {
        var (host, web) = try running()
        let before = host.supervisor.instances(of: web.workload)
        for entry in before {
            let placement = InstanceSupervisor.PlacementDecision(
                .host, epoch: 1, version: web.versionHash(restartCount: 0))
            _ = host.supervisor.updateSpecWithoutRestart(entry.slot, to: web, by: placement, at: host.now)
        }
        web.source = "/another.yaml"
        host.apply(web)
        #expect(host.progress(web).state == .done)
        #expect(host.supervisor.instances(of: web.workload).map(\.phase) == before.map(\.phase))
    }
}
