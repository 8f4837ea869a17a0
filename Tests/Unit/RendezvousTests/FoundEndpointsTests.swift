import Primitives
import Testing

@testable import Rendezvous

@Suite("Endpoints found in the DHT, and the search schedule")
struct FoundEndpointsTests {
    private func time(_ seconds: UInt64) -> MonotonicTime {
        MonotonicTime(nanoseconds: seconds * 1_000_000_000)
    }

    @Test("junk addresses get six dials a minute, and an address that several nodes report is dialled first")
    func junk() {
        var endpoints = DiscoveredAddressScheduler()
        var number = 0
        for second in 0..<600 {
            endpoints.recordAddressesFromDHT(
                (0..<100).map { "junk\(number + $0):1" }, at: time(UInt64(second)))
            number += 100
            endpoints.passTime(to: time(UInt64(second)))
            for address in endpoints.activeAddresses {
                endpoints.markDisconnected(address, at: time(UInt64(second)))
            }
        }
        #expect(endpoints.count <= DiscoveredAddressScheduler.maximum)
        #expect(
            endpoints.tried <= DiscoveredAddressScheduler.burst + 60 && endpoints.refused == endpoints.tried)
        for _ in 0..<8 { endpoints.recordAddressesFromDHT(["host:1"], at: time(600)) }
        endpoints.passTime(to: time(610))
        #expect(endpoints.activeAddresses.contains("host:1"))
        endpoints.markConnected("host:1")
        endpoints.passTime(to: time(9_000))
        #expect(endpoints.activeAddresses.contains("host:1"))
    }

    @Test("an unreachable endpoint is redialled with doubling pauses, and forgotten once no node reports it")
    func pauses() {
        var endpoints = DiscoveredAddressScheduler()
        endpoints.recordAddressesFromDHT(["a:1"], at: time(0))
        var now = time(0)
        var pauses: [UInt64] = []
        while let next = endpoints.nextDeadline {
            pauses.append((next - now).milliseconds / 1_000)
            now = next
            endpoints.passTime(to: now)
            #expect(endpoints.activeAddresses == ["a:1"])
            endpoints.markDisconnected("a:1", at: now)
        }
        #expect(pauses == [0, 30, 60, 120, 240, 480, 960, 1_920])
        #expect(endpoints.count == 0)
    }

    @Test(
        "a host that misses peers searches soon and backs off, and otherwise searches every 15 minutes"
    )
    func plan() {
        var plan = DHTSearchSchedule(at: time(0))
        #expect(plan.next == time(0))
        func pauses(_ count: Int, hasFailed: Bool = false) -> [UInt64] {
            (0..<count).map { _ in
                let now = plan.next ?? time(0)
                plan.markSearchInProgress()
                #expect(plan.next == nil)
                plan.recordSearchFinished(hasFailed: hasFailed, at: now)
                return ((plan.next ?? now) - now).milliseconds / 1_000
            }
        }
        #expect(pauses(2) == [900, 900])
        plan.recordWhetherHostsAreMissing(true, at: time(1_000))
        #expect(plan.next == time(1_005))
        #expect(pauses(9) == [5, 10, 20, 40, 80, 160, 320, 640, 900])
        plan.recordWhetherHostsAreMissing(false, at: time(5_000))
        #expect(pauses(1) == [900])
    }
}
