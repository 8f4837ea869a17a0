import HostSupport
import Identity
import Orders
import Primitives
import Testing
import Workloads

@testable import HostClient
@testable import Placement

@Suite("The wait for replaced instances")
struct RetirementTests {
    typealias Assignment = HostStatus.InstanceAssignment

    /// The hosts with replaced instances, while host a runs the only wanted instance of version 2.
    private func retiringHosts(
        besides assignment: Assignment, number: UInt32 = 0, duty: HostStatus.SchedulingStatus = .open,
        isAlive: Bool = true
    ) throws -> [String] {
        let name: WorkloadName = try WorkloadName(argument: "shop/web")
        var work = DeployedWorkloadList.PlacedWorkload(name)
        work.version = 2
        var list = DeployedWorkloadList()
        (list.host, list.works) = ("a", [work])
        var (own, other): (HostStatus, HostStatus) = (
            HostStatus(host: "a", begun: 1), HostStatus(host: "b", begun: 1)
        )
        own.assignments[Slot(name)] = Assignment(epoch: 2, version: 2, standing: .ready)
        other.assignments[Slot(name, number)] = assignment
        other.duty = duty
        let view = HostPlacer(viewing: list, [(own, true), (other, isAlive)])
        #expect(view.rolloutProgress(of: name, in: .domain).state == .done)
        return view.retiringInstances(of: name).hosts
    }

    @Test(
        "an instance of an earlier version counts until it has exited",
        arguments: [Assignment.AssignmentPhase.ready, .leaving, .ending])
    func earlierVersion(standing: HostStatus.InstanceAssignment.AssignmentPhase) throws {
        #expect(try retiringHosts(besides: Assignment(epoch: 1, version: 1, standing: standing)) == ["b"])
    }

    @Test("an instance counts if it is beyond the count, or on a drained host")
    func surplus() throws {
        let current = Assignment(epoch: 1, version: 2, standing: .ready)
        #expect(try retiringHosts(besides: current, number: 1) == ["b"])
        #expect(try retiringHosts(besides: current, duty: .drained) == ["b"])
    }

    @Test("neither a silent host nor a completed job is waited for")
    func unawaited() throws {
        #expect(
            try retiringHosts(besides: Assignment(epoch: 1, version: 1, standing: .leaving), isAlive: false)
                == [])
        #expect(try retiringHosts(besides: Assignment(epoch: 1, version: 1, standing: .completed)) == [])
    }

    @Test("the wait is reported once, and fails at the stop timeout plus its margin")
    func bound() {
        var wait = ReplacedInstanceExitWaiter(stopTimeout: .seconds(10), limit: nil, at: 0)
        let end: Int = 10_000 + ReplacedInstanceExitWaiter.marginMilliseconds
        let steps: [ReplacedInstanceExitWaiter.WaitDecision] = [0, 2_001, end - 1, end].map {
            wait.nextStep(hosts: ["b"], silentHosts: [], at: $0)
        }
        #expect(steps == [.wait, .report(hosts: ["b"]), .wait, .timedOut(hosts: ["b"])])
    }

    @Test("the command's own deadline ends the wait earlier")
    func limit() {
        var wait = ReplacedInstanceExitWaiter(stopTimeout: .seconds(10), limit: 500, at: 0)
        #expect(wait.nextStep(hosts: ["b"], silentHosts: [], at: 499) == .wait)
        #expect(wait.nextStep(hosts: ["b"], silentHosts: [], at: 500) == .timedOut(hosts: ["b"]))
    }

    @Test("a host that falls silent during the wait ends it, and is named")
    func silence() {
        var wait = ReplacedInstanceExitWaiter(stopTimeout: .seconds(10), limit: nil, at: 0)
        #expect(wait.nextStep(hosts: ["b"], silentHosts: ["c"], at: 0) == .wait)
        #expect(wait.nextStep(hosts: [], silentHosts: ["b", "c"], at: 1) == .done(silentHosts: ["b"]))
    }
}
