import Identity
import Placement
import Primitives
import Testing
import Workloads

@Suite("A run that has finished")
struct FinishedRunTests {
    @Test(
        "its next version starts on the same host, unless that host is drained",
        arguments: [HostStatus.Duty.open, .drained])
    func nextVersion(duty: HostStatus.Duty) throws {
        let name = try WorkloadName(namespace: "shop", name: "migrate")
        let launches = [Slot(name): HostPlacer.Launch(epoch: 1, version: 1, standing: .completed)]
        var (placer, facts) = (HostPlacer(host: "c", begun: 1), HostPlacer.Facts())
        facts.duty = duty
        placer.take(PlacedSpec(workload: name, version: 1))
        #expect(placer.decide(launches, facts, at: MonotonicTime(nanoseconds: 1)) == [])

        placer.take(PlacedSpec(workload: name, version: 2))
        let orders = placer.decide(launches, facts, at: MonotonicTime(nanoseconds: 2))
        let isStarted = orders.contains { if case .start = $0 { true } else { false } }
        #expect(orders.count == 1 && isStarted == (duty == .open), "\(orders)")
    }
}
