import Identity
import Primitives
import SidecarProtocol
import Testing

@Suite("The choice of an instance for each request")
struct RequestBalancerTests {
    private static let three = (0..<3).map {
        RequestRoutingTable.Instance(link: LinkID(number: $0), version: "\($0)")
    }

    /// Counts 300 consecutive requests by instance. `answer` gets the instance and the request's number, and returns nil to hang.
    private func counts(
        _ route: RequestRoutingTable = RequestRoutingTable(instances: three),
        _ answer: (Int, Int) -> (milliseconds: UInt64, RequestBalancer.BalancedRequestOutcome)?
    ) -> [Int] {
        var (balancer, now, counts) = (RequestBalancer(route), MonotonicTime(nanoseconds: 0), [0, 0, 0])
        for number in 0..<300 {
            let link = balancer.chooseInstance(at: now)!
            let ticket = balancer.startRequest(on: link, at: now)!
            counts[Int(link.number)] += 1
            guard let (milliseconds, result) = answer(Int(link.number), number) else { continue }
            now = now + .milliseconds(milliseconds)
            balancer.finishRequest(ticket, result, at: now)
        }
        #expect(
            balancer.takePerInstanceRequestSummaries(at: now).map { Int($0.requests) }
                == counts.filter { $0 > 0 })
        return counts
    }

    @Test("equal instances get equal shares, even if some requests are slow")
    func even() {
        #expect(counts { ($1 % 10 == 0 ? 2_000 : UInt64(1 + $0), .succeeded) } == [100, 100, 100])
        #expect(counts { ($1 < 150 ? 100 : 1, .succeeded) } == [100, 100, 100])
        #expect(counts { instance, _ in (instance == 0 ? 30 : 1, .succeeded) } == [100, 100, 100])
    }

    @Test("a slow, hanging or failing instance gets few requests")
    func avoided() {
        #expect(counts { instance, _ in (instance == 0 ? 100 : 1, .succeeded) }[0] < 25)
        #expect(counts { instance, _ in instance == 0 ? nil : (1, .succeeded) }[0] < 12)
        #expect(counts { instance, _ in (1, instance == 0 ? .failed : .succeeded) }[0] == 3)
    }

    @Test("the only near instance is avoided if it is slow or hangs, but not if all instances are slow")
    func onlyNear() {
        let route = RequestRoutingTable(
            instances: (0..<3).map { .init(link: LinkID(number: $0), locality: $0 == 0 ? .host : .elsewhere) }
        )
        #expect(counts(route) { instance, _ in (instance == 0 ? 500 : 1, .succeeded) }[0] < 30)
        #expect(
            counts(route) { instance, _ in instance == 0 ? (1_000, .cancelled) : (1, .succeeded) }[0] == 3)
        #expect(counts(route) { _, _ in (100, .succeeded) }[0] > 295)
    }

    @Test("an instance that recovers gets its turns again")
    func recovery() {
        #expect(counts { (20, $0 == 0 && $1 < 20 ? .failed : .succeeded) }[0] > 75)
        #expect(counts { ($0 == 0 && $1 < 120 ? 500 : 20, .succeeded) }[0] > 60)
    }

    @Test("the nearest instances are preferred, and a split comes before distance")
    func nearAndSplit() throws {
        var route = RequestRoutingTable(
            instances: Self.three.dropLast() + [
                .init(link: LinkID(number: 2), locality: .elsewhere, version: "2")
            ])
        #expect(counts(route) { _, _ in (50, .succeeded) } == [150, 150, 0])
        route.split = try TrafficSplit(
            WorkloadName(namespace: "a", name: "b"), [.init("0", 90), .init("2", 10)],
            since: WallTime(seconds: 0))
        let split = try counts(RequestRoutingTable(route.item)) { _, _ in (1, .succeeded) }
        #expect(split[1] == 0 && (28...32).contains(split[2]))
    }
}
