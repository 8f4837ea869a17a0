// The choice among instances that would all take a flow. Pure: time and chance are arguments.
//
// Theory of operation
//
//   left out? ─▶ versions by their shares ─▶ one that is to be tried again ─▶ the nearest ─▶ the better of two
//
//   At most half of the instances are left out, so that a fault of them all doesn't lead everybody to the last one.
//   Near ones take the flows of near callers, the same host's first and then the same zone's, unless they are clearly
//   slower than farther ones, or have far more to do.
//   Among equally near ones two are drawn, and the flow goes to that with the lower cost: latency times load. The best
//   of all would be everybody's choice at once, until its load is known.

import Identity
import Primitives
import Workloads

package enum Locality: Int, Comparable, Sendable, CaseIterable {
    case host, zone, elsewhere

    package static func < (left: Locality, right: Locality) -> Bool { left.rawValue < right.rawValue }
}

package struct InstanceChoice {
    package struct Candidate: Sendable {
        package var link: LinkID
        package var locality: Locality
        package var version: VersionPrefix?
        package var experience: InstanceStatistics
        /// Other callers' flows at the instance, as it reported them.
        package var others: Double

        package init(
            link: LinkID, locality: Locality = .host, version: VersionPrefix? = nil,
            experience: InstanceStatistics = .init(), others: Double = 0
        ) {
            self.link = link
            self.locality = locality
            self.version = version
            self.experience = experience
            self.others = others
        }

        fileprivate var load: Double { Double(experience.open) + others }
    }

    private let now: MonotonicTime
    /// In nanoseconds; latencies below half a millisecond count as equal.
    private let bestLatency: Double

    /// - Parameters:
    ///   - split: the shares of the callee's versions, and the flow's point among them.
    ///   - chances: drawn from as often as needed.
    package static func pick(
        _ all: [Candidate], split: (shares: VersionShares, point: UInt64)? = nil,
        at now: MonotonicTime, chances: inout some RandomNumberGenerator
    ) -> Candidate? {
        var left = healthy(all, at: now)
        if let split { left = ofVersion(left, split.shares, split.point) }
        guard left.count > 1 else { return left.first }
        if let tried = left.first(where: { $0.experience.wantsTrial(at: now) }) { return tried }
        return InstanceChoice(left, at: now).nearest(left, &chances)
    }

    private init(_ candidates: [Candidate], at now: MonotonicTime) {
        self.now = now
        let known = candidates.compactMap { $0.experience.measured.map { Double($0.nanoseconds) } }
        bestLatency = max(500_000, known.min() ?? 0)
    }

    /// The candidates that aren't left out; at most half of all are left out.
    package static func healthy(_ all: [Candidate], at now: MonotonicTime) -> [Candidate] {
        let out = all.filter { $0.experience.isLeftOut(at: now) }
        guard !out.isEmpty else { return all }
        let kept = Set(
            out.sorted {
                ($0.experience.pause?.end ?? now, $0.link) < ($1.experience.pause?.end ?? now, $1.link)
            }
            .suffix(all.count / 2).map(\.link))
        return all.filter { !kept.contains($0.link) }
    }

    /// Versions without an instance leave their shares to the others; if no listed version runs, all candidates count.
    static func ofVersion(
        _ candidates: [Candidate], _ shares: VersionShares, _ point: UInt64
    ) -> [Candidate] {
        let groups = candidates.map { shares.position(of: $0.version) }
        let weights = shares.weights.enumerated().map { groups.contains($0.offset) ? $0.element : 0 }
        guard let chosen = FlowSpread.position(of: point, among: weights) else { return candidates }
        return zip(candidates, groups).filter { $0.1 == chosen }.map(\.0)
    }

    // MARK: Near and far

    private func nearest(
        _ candidates: [Candidate], _ chances: inout some RandomNumberGenerator
    ) -> Candidate? {
        var best: Candidate?
        for locality in Locality.allCases {
            let tier = candidates.filter { $0.locality == locality }
            guard let next = better(of: tier, &chances) else { continue }
            guard let near = best else {
                best = next
                continue
            }
            if isClearlyWorse(near, than: next) { best = next }
        }
        return best
    }

    private func isClearlyWorse(_ near: Candidate, than far: Candidate) -> Bool {
        if near.load > 4 * far.load + 100 { return true }
        let latency = latency(near)
        guard far.experience.measured != nil else {
            // A single flow probes whether the farther instance is better.
            return latency > 5_000_000 && far.experience.open == 0
        }
        return latency > 2 * self.latency(far) + 2_000_000
    }

    // MARK: The better of two

    private func better(of tier: [Candidate], _ chances: inout some RandomNumberGenerator) -> Candidate? {
        guard tier.count > 1 else { return tier.first }
        let first = Int(chances.next(upperBound: UInt64(tier.count)))
        let second = (first + 1 + Int(chances.next(upperBound: UInt64(tier.count - 1)))) % tier.count
        return cost(tier[first]) <= cost(tier[second]) ? tier[first] : tier[second]
    }

    private func latency(_ candidate: Candidate) -> Double {
        candidate.experience.expectedLatency(at: now, best: bestLatency)
    }

    /// A few flows more or less say little of programs that work on many at once.
    private func cost(_ candidate: Candidate) -> Double { latency(candidate) * (4 + candidate.load) }
}
