import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

@Suite struct InstanceChoiceTests {
    /// Instances that answer one flow after the other's beginning, on virtual time.
    private struct Servers {
        var now = MonotonicTime(nanoseconds: 1_000_000_000)
        var all: [InstanceSelector.Candidate]
        var latency: [MonotonicTime.Duration]
        var chances = SeededRandom(seed: 1)
        var open: [(end: MonotonicTime, server: Int, flow: FlowHandle)] = []
        var last: UInt64 = 0

        init(_ latency: [UInt64], locality: [InstanceProximity] = []) {
            self.latency = latency.map { .milliseconds($0) }
            all = latency.indices.map {
                .init(
                    link: LinkID(number: UInt64($0)),
                    locality: locality.isEmpty ? .host : locality[$0])
            }
        }

        /// A flow begins each `pause`; the server that it got.
        mutating func call(
            pause: MonotonicTime.Duration = .milliseconds(1), isRandom: Bool = false
        ) -> Int {
            now = now + pause
            for done in open where done.end <= now {
                all[done.server].experience.recordSuccess()
                all[done.server].experience.addLatencySample(latency[done.server], at: done.end)
                all[done.server].experience.recordFlowEnd(done.flow)
            }
            open.removeAll { $0.end <= now }
            let picked =
                isRandom
                ? Int.random(in: 0..<all.count, using: &chances)
                : Int(InstanceSelector.selectCandidate(from: all, at: now, using: &chances)!.link.number)
            last += 1
            all[picked].experience.recordFlowStart(FlowHandle(number: last), at: now)
            open.append((now + latency[picked], picked, FlowHandle(number: last)))
            return picked
        }
    }

    @Test(
        "an instance that is ten times slower gets under 1% of flows, and regains its share when it recovers"
    )
    func slow() {
        var servers = Servers([10, 10, 100])
        var counts = [0, 0, 0]
        for _ in 0..<20_000 { counts[servers.call()] += 1 }
        #expect(counts[2] < 200 && counts[0] > 8_000 && counts[1] > 8_000, "\(counts)")
        servers.latency[2] = .milliseconds(10)
        for _ in 0..<60_000 { _ = servers.call() }
        counts = [0, 0, 0]
        for _ in 0..<9_000 { counts[servers.call()] += 1 }
        #expect(counts.allSatisfy { $0 > 2_000 }, "\(counts)")
    }

    @Test("the own host's instance takes the flows, unless it is clearly slower")
    func near() {
        var servers = Servers([10, 10], locality: [.host, .elsewhere])
        var counts = [0, 0]
        for _ in 0..<5_000 { counts[servers.call()] += 1 }
        #expect(counts[1] <= 1, "\(counts)")
        servers.latency[0] = .milliseconds(100)
        for _ in 0..<1_000 { _ = servers.call() }
        counts = [0, 0]
        for _ in 0..<5_000 { counts[servers.call()] += 1 }
        #expect(counts[0] < 500, "\(counts)")
    }

    @Test("the own zone's instances come before others, and those help out where they have far more to do")
    func zone() {
        var servers = Servers([10, 10, 10], locality: [.elsewhere, .zone, .zone])
        var counts = [0, 0, 0]
        for _ in 0..<5_000 { counts[servers.call()] += 1 }
        #expect(counts[0] <= 1 && counts[1] > 2_000 && counts[2] > 2_000, "\(counts)")
        // Each has hundreds at once, which nobody else has.
        servers.latency = [.seconds(1), .seconds(1), .seconds(1)]
        counts = [0, 0, 0]
        for _ in 0..<5_000 { counts[servers.call()] += 1 }
        #expect(counts[0] > 500, "\(counts)")
    }

    @Test("a failing instance is excluded for a growing pause, probed with one flow, and then restored")
    func fails() {
        var servers = Servers([1, 1, 1])
        let flow = FlowHandle(number: 1_000_000)
        func isLeftOut() -> Bool { servers.all[0].experience.isExcludedFromBalancing(at: servers.now) }
        for number in 1...Limits.instanceFailuresMaximum {
            #expect(!isLeftOut())
            let isOut = servers.all[0].experience.recordFailure(flow, "fails", at: servers.now)
            #expect(isOut == (number == Limits.instanceFailuresMaximum))
        }
        #expect((0..<900).allSatisfy { _ in servers.call() != 0 })
        servers.now = servers.now + Limits.instancePauseFirst
        servers.all[0].experience.recordFlowStart(flow, at: servers.now)
        #expect(isLeftOut(), "one tries it, and no other")
        let isOutAgain = servers.all[0].experience.recordFailure(flow, "fails", at: servers.now)
        #expect(isOutAgain)
        servers.all[0].experience.recordFlowEnd(flow)
        servers.now = servers.now + Limits.instancePauseFirst
        #expect(isLeftOut(), "the second pause is longer")
        servers.now = servers.now + Limits.instancePauseFirst
        #expect(servers.call() == 0)
        servers.all[0].experience.recordSuccess()
        #expect(!isLeftOut() && servers.all[0].experience.pause == nil)
    }

    @Test("at most half of the instances are excluded as failing", arguments: 1...8)
    func half(count: Int) {
        var servers = Servers([UInt64](repeating: 1, count: count))
        for index in servers.all.indices {
            for _ in 0..<3 {
                _ = servers.all[index].experience.recordFailure(
                    FlowHandle(number: 9), "fails", at: servers.now)
            }
        }
        #expect(InstanceSelector.healthyCandidates(servers.all, at: servers.now).count == count - count / 2)
    }

    @Test("a version that has no healthy instance leaves its share to the others")
    func shares() throws {
        let web = try WorkloadName(namespace: "default", name: "web")
        let split = ParsedTrafficSplit(
            TrafficSplit(web, [.init("1.4", 80), .init("2", 20)], since: WallTime(seconds: 0)))
        var servers = Servers([1, 1, 1, 1])
        for (index, version) in ["1.4.1", "1.4.2", "2.0", "3"].enumerated() {
            servers.all[index].version = VersionPrefix(version)
        }
        func counts() -> [Int] {
            var (spread, counts) = (TrafficSplitPointGenerator(caller: 3), [0, 0, 0, 0])
            for _ in 0..<10_000 {
                let picked = InstanceSelector.selectCandidate(
                    from: servers.all, split: (split, spread.nextPointOnCircle()), at: servers.now,
                    using: &servers.chances)
                counts[Int(picked!.link.number)] += 1
            }
            return counts
        }
        let before = counts()
        #expect(abs(before[0] + before[1] - 8_000) < 10 && abs(before[2] - 2_000) < 10 && before[3] == 0)
        for _ in 0..<3 {
            _ = servers.all[2].experience.recordFailure(FlowHandle(number: 9), "fails", at: servers.now)
        }
        let after = counts()
        #expect(after[0] + after[1] == 10_000 && after[2] == 0)
    }
}
