import Identity
import Placement
import Primitives
import Testing
import Workloads

@Suite("A run that has finished")
struct FinishedRunTests {
    @Test(
        "its next version starts on the same host, unless that host is drained",
        arguments: [HostStatus.SchedulingStatus.open, .drained])
    func nextVersion(duty: HostStatus.SchedulingStatus) throws {
        let name = try WorkloadName(namespace: "shop", name: "migrate")
        let launches = [Slot(name): HostPlacer.LocalInstance(epoch: 1, version: 1, standing: .completed)]
        var (placer, facts) = (HostPlacer(host: "c", begun: 1), HostPlacer.LocalHostState())
        facts.duty = duty
        placer.updateSpec(SchedulingSpec(workload: name, version: 1))
        #expect(
            placer.decidePlacement(
                localInstances: launches, localState: facts, at: MonotonicTime(nanoseconds: 1)) == [])

        placer.updateSpec(SchedulingSpec(workload: name, version: 2))
        let orders = placer.decidePlacement(
            localInstances: launches, localState: facts, at: MonotonicTime(nanoseconds: 2))
        let isStarted = orders.contains { if case .start = $0 { true } else { false } }
        #expect(orders.count == 1 && isStarted == (duty == .open), "\(orders)")
    }
}
