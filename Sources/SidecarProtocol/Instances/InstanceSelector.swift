// Chooses among the instances that could all accept a flow. The logic is pure: time and randomness are arguments.
//
// Theory of operation
//
//   drop excluded instances ─▶ pick a version by weight ─▶ retry an excluded instance ─▶ nearest ─▶ better of two
//
//   At most half of the instances are excluded, so that a fault common to all doesn't send every caller to the last one.
//   Nearby instances are preferred, first on the same host and then in the same zone, unless they are clearly slower
//   or far busier than more distant ones. Among equally near instances, two are picked at random, and the one with the
//   lower cost (latency times load) wins. Always picking the best would make all callers choose it at the same time,
//   until its new load is reported.

import Identity
import Primitives
import Workloads

package enum InstanceProximity: Int, Comparable, Sendable, CaseIterable {
    case host, zone, elsewhere

    package static func < (left: InstanceProximity, right: InstanceProximity) -> Bool {
        left.rawValue < right.rawValue
    }
}

package struct InstanceSelector {
    package struct Candidate: Sendable {
        package var link: LinkID
        package var locality: InstanceProximity
        package var version: VersionPrefix?
        package var experience: InstanceStatistics
        /// An estimate of the instance's flows other than this caller's, based on the instance's own report. Includes the flows
        /// that the instance itself has opened.
        package var others: Double

        package init(
            link: LinkID, locality: InstanceProximity = .host, version: VersionPrefix? = nil,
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
    /// The lowest measured latency among the candidates, in nanoseconds, but at least half a millisecond.
    private let bestLatency: Double

    /// Returns the candidate that should receive the flow, or nil if there is none.
    ///
    /// - Parameters:
    ///   - split: the weights of the callee's versions, and the number (`point`) that selects a version for this flow.
    ///   - chances: the random number generator.
    package static func selectCandidate(
        from all: [Candidate], split: (shares: ParsedTrafficSplit, point: UInt64)? = nil,
        at now: MonotonicTime, using chances: inout some RandomNumberGenerator
    ) -> Candidate? {
        var left = healthyCandidates(all, at: now)
        if let split { left = candidatesOfChosenVersion(left, split.shares, split.point) }
        guard left.count > 1 else { return left.first }
        if let tried = left.first(where: { $0.experience.isDueForRecoveryTrial(at: now) }) { return tried }
        return InstanceSelector(left, at: now).pickCandidatePreferringNearby(left, using: &chances)
    }

    private init(_ candidates: [Candidate], at now: MonotonicTime) {
        self.now = now
        let known = candidates.compactMap { $0.experience.averageLatency.map { Double($0.nanoseconds) } }
        bestLatency = max(500_000, known.min() ?? 0)
    }

    /// Returns the candidates that aren't temporarily excluded for failures. At most half of all candidates are excluded.
    package static func healthyCandidates(_ all: [Candidate], at now: MonotonicTime) -> [Candidate] {
        let out = all.filter { $0.experience.isExcludedFromBalancing(at: now) }
        guard !out.isEmpty else { return all }
        let kept = Set(
            out.sorted {
                ($0.experience.pause?.end ?? now, $0.link) < ($1.experience.pause?.end ?? now, $1.link)
            }
            .suffix(all.count / 2).map(\.link))
        return all.filter { !kept.contains($0.link) }
    }

    /// Returns the candidates that run the version that `point` selects from the weighted traffic split `shares`. A version
    /// without instances is skipped, so the other versions get its share. Returns all candidates if no version in the split is
    /// running.
    static func candidatesOfChosenVersion(
        _ candidates: [Candidate], _ shares: ParsedTrafficSplit, _ point: UInt64
    ) -> [Candidate] {
        let groups = candidates.map { shares.shareIndex(of: $0.version) }
        let weights = shares.weights.enumerated().map { groups.contains($0.offset) ? $0.element : 0 }
        guard let chosen = TrafficSplitPointGenerator.weightedIndex(of: point, weights: weights) else {
            return candidates
        }
        return zip(candidates, groups).filter { $0.1 == chosen }.map(\.0)
    }

    // MARK: Locality

    private func pickCandidatePreferringNearby(
        _ candidates: [Candidate], using chances: inout some RandomNumberGenerator
    ) -> Candidate? {
        var best: Candidate?
        for locality in InstanceProximity.allCases {
            let tier = candidates.filter { $0.locality == locality }
            guard let next = betterOfTwoRandomCandidates(of: tier, &chances) else { continue }
            guard let near = best else {
                best = next
                continue
            }
            if isClearlySlowerOrBusier(near, than: next) { best = next }
        }
        return best
    }

    private func isClearlySlowerOrBusier(_ near: Candidate, than far: Candidate) -> Bool {
        if near.load > 4 * far.load + 100 { return true }
        let latency = latency(near)
        guard far.experience.averageLatency != nil else {
            // The farther instance has no measured latency yet. If the near instance is slow, try the farther one, but send it
            // only one flow at a time.
            return latency > 5_000_000 && far.experience.open == 0
        }
        return latency > 2 * self.latency(far) + 2_000_000
    }

    // MARK: Best of two random choices

    private func betterOfTwoRandomCandidates(
        of tier: [Candidate], _ chances: inout some RandomNumberGenerator
    ) -> Candidate? {
        guard tier.count > 1 else { return tier.first }
        let first = Int(chances.next(upperBound: UInt64(tier.count)))
        let second = (first + 1 + Int(chances.next(upperBound: UInt64(tier.count - 1)))) % tier.count
        return cost(tier[first]) <= cost(tier[second]) ? tier[first] : tier[second]
    }

    private func latency(_ candidate: Candidate) -> Double {
        candidate.experience.estimatedLatency(at: now, decayingTowards: bestLatency)
    }

    /// Returns the candidate's latency multiplied by its load. The load is offset by 4, because a few flows more or less matter
    /// little to a concurrent program.
    private func cost(_ candidate: Candidate) -> Double { latency(candidate) * (4 + candidate.load) }
}
