// Chooses an instance for each HTTP request. The logic is pure: the time is an argument.
//
// Theory of operation
//
//   1. Drop the excluded instances.
//   2. Pick a version by weight.
//   3. If an instance is due for a trial request, choose that instance.
//   4. Otherwise use round robin among the nearest instances that are neither busy nor slow.
//
//   Steps 1 to 3 are the same as in `InstanceSelector`. That type then compares average latencies, which doesn't suit requests. A
//   request's duration depends more on the request than on the instance, so one slow request would starve an instance for
//   minutes.

import Identity
import Primitives
import Workloads

package struct RequestBalancer {
    /// Tracks a request that is waiting for its response.
    package struct PendingRequest {
        fileprivate let link: LinkID
        fileprivate let number: FlowHandle
        fileprivate let startedAt: MonotonicTime

        /// If the client cancels the request at or after this time, the request counts as unanswered.
        package var overdueAt: MonotonicTime { startedAt + Limits.answerTimeout }
    }

    package enum BalancedRequestOutcome { case succeeded, failed, cancelled }

    package enum RequestConnectionContext {
        case request
        /// The first request of a new connection, which prefers the instance with the fewest connections.
        case newConnection
        /// A request on a client connection that already uses the listed instances and can't add another. Choosing an unlisted
        /// instance would make the connection give up a listed one.
        case requestNear([LinkID], connections: Int)
    }

    private struct InstanceState {
        var state: RequestRoutingTable.InstanceAvailability
        var candidate: InstanceSelector.Candidate
        var turn: UInt64 = 0
        var chosenAt: MonotonicTime?
        var connectionCount: Int = 0
        /// The instance counts as slow, and is skipped, until this time. The instance's next response can end that period early.
        var slowUntil = MonotonicTime(nanoseconds: 0)
        /// The latency estimate in nanoseconds. One fast response lowers it, but a slow response raises it by at most a quarter
        /// plus 0.1 ms.
        var latency: UInt64 = 0
        var lastDuration: UInt64?
        /// This instance's request and failure counts since they were last reported, or nil if there were no requests or failures.
        var summary: InstanceRequestStatistics?

        var load: Int { candidate.experience.open }
    }

    private var members: [InstanceState] = []
    private var shares: ParsedTrafficSplit?
    private var spread: TrafficSplitPointGenerator
    private var sequence: UInt64 = 0

    /// The latency difference, in nanoseconds, below which an instance isn't considered slow. A busy host's scheduler can delay
    /// any program by tens of milliseconds.
    private static let slowMargin: UInt64 = 50_000_000
    private static let comparisonInterval: MonotonicTime.Duration = .seconds(10)

    package init(_ route: RequestRoutingTable) {
        spread = TrafficSplitPointGenerator(at: route.point)
        updateRoute(route)
    }

    package mutating func updateRoute(_ route: RequestRoutingTable) {
        shares = route.split.map(ParsedTrafficSplit.init)
        members = route.instances.map { instance in
            var member: InstanceState =
                instanceIndex(of: instance.link).map { members[$0] }
                ?? InstanceState(
                    state: instance.state,
                    candidate: .init(link: instance.link, version: VersionPrefix(stated: instance.version)))
            member.state = instance.state
            member.candidate.locality = instance.locality
            return member
        }
    }

    private func instanceIndex(of link: LinkID?) -> Int? { members.firstIndex { $0.candidate.link == link } }

    /// Returns the availability of the instance that the session `link` leads to, or nil if the balancer doesn't know that instance.
    package func instanceAvailability(onSession link: LinkID?) -> RequestRoutingTable.InstanceAvailability? {
        instanceIndex(of: link).map { members[$0].state }
    }

    package func hasAvailableInstance(besides link: LinkID?) -> Bool {
        members.contains { $0.state == .open && $0.candidate.link != link }
    }

    package var openInstanceCount: Int { members.count { $0.state == .open } }

    package mutating func transferConnectionCount(from old: LinkID?, to new: LinkID?) {
        // Don't go below zero. If an instance was removed from the balancer and added again, its count restarted at zero.
        if let index = instanceIndex(of: old), members[index].connectionCount > 0 {
            members[index].connectionCount -= 1
        }
        if let index = instanceIndex(of: new) { members[index].connectionCount += 1 }
    }

    // MARK: Choosing

    /// Chooses the instance that should get the request, and returns the ID of the session to it. Returns nil if no instance is
    /// available.
    package mutating func chooseInstance(
        for need: RequestConnectionContext = .request, avoiding avoided: LinkID? = nil, at now: MonotonicTime
    ) -> LinkID? {
        if members.count == 1 {
            return hasAvailableInstance(besides: avoided) ? members[0].candidate.link : nil
        }
        var eligible: [InstanceSelector.Candidate] = InstanceSelector.healthyCandidates(
            members.compactMap { $0.state == .open && $0.candidate.link != avoided ? $0.candidate : nil },
            at: now)
        if let shares {
            eligible = InstanceSelector.candidatesOfChosenVersion(
                eligible, shares, spread.nextPointOnCircle())
        }
        let trial: Int? = eligible.first { $0.experience.isDueForRecoveryTrial(at: now) }.flatMap {
            instanceIndex(of: $0.link)
        }
        guard
            let chosen = trial
                ?? chooseInstanceIndex(
                    for: need, among: eligible.compactMap { instanceIndex(of: $0.link) }, at: now)
        else {
            return nil
        }
        sequence += 1
        (members[chosen].turn, members[chosen].chosenAt) = (sequence, now)
        return members[chosen].candidate.link
    }

    private func chooseInstanceIndex(
        for need: RequestConnectionContext, among eligible: [Int], at now: MonotonicTime
    )
        -> Int?
    {
        guard case .requestNear(let links, let connections) = need else {
            guard case .newConnection = need else { return nextRoundRobinIndex(among: eligible, at: now) }
            return nextRoundRobinIndex(among: eligible, byConnections: true, at: now)
        }
        guard let due = nextRoundRobinIndex(among: eligible, at: now) else { return nil }
        let own: [Int] = eligible.filter {
            links.contains(members[$0].candidate.link) && now >= members[$0].slowUntil
                && members[$0].candidate.locality <= members[due].candidate.locality
        }
        guard let staying = own.min(by: { members[$0].turn < members[$1].turn }) else {
            return nextRoundRobinIndex(among: eligible, byConnections: true, at: now)
        }
        // Move this connection to an idle instance that has received none of the last 8 × `connections` requests. The factor
        // below is 16 because each request advances `sequence` twice.
        let isStarved: Bool =
            members[due].load == 0 && sequence - members[due].turn > 16 * UInt64(connections)
        return isStarved ? due : staying
    }

    private func nextRoundRobinIndex(
        among eligible: [Int], byConnections: Bool = false, at now: MonotonicTime
    ) -> Int? {
        func roundRobinSortKey(_ index: Int) -> (Int, UInt64) {
            (byConnections ? members[index].connectionCount : 0, members[index].turn)
        }
        guard
            let idlest = eligible.min(by: {
                (members[$0].load, members[$0].turn) < (members[$1].load, members[$1].turn)
            })
        else { return nil }
        for locality in InstanceProximity.allCases {
            let tier: [Int] = eligible.filter { members[$0].candidate.locality == locality }
            guard let least = tier.lazy.map({ members[$0].load }).min(),
                least <= 4 * members[idlest].load + 100
            else { continue }
            let ready: [Int] = tier.filter {
                members[$0].load <= 2 * least + 8
                    && now >= members[$0].slowUntil
            }
            if let next = ready.min(by: { roundRobinSortKey($0) < roundRobinSortKey($1) }) {
                return distantInstanceToProbe(insteadOf: next, among: eligible, at: now) ?? next
            }
        }
        return idlest
    }

    /// Returns a more distant instance that should get this request as a latency probe, or nil. A near instance can be judged
    /// slow only by comparison, and distant instances may otherwise get no requests to measure.
    private func distantInstanceToProbe(insteadOf near: Int, among eligible: [Int], at now: MonotonicTime)
        -> Int?
    {
        guard members[near].latency > Self.slowMargin else { return nil }
        let farther: [Int] = eligible.filter {
            members[$0].candidate.locality > members[near].candidate.locality
        }
        let isRecent: Bool = farther.contains {
            members[$0].chosenAt.map { now - $0 < Self.comparisonInterval } == true
        }
        return isRecent ? nil : farther.min { members[$0].turn < members[$1].turn }
    }

    // MARK: Results

    package mutating func startRequest(on link: LinkID?, at now: MonotonicTime) -> PendingRequest? {
        guard let link, let index = instanceIndex(of: link) else { return nil }
        sequence += 1
        let ticket = PendingRequest(link: link, number: FlowHandle(number: sequence), startedAt: now)
        members[index].candidate.experience.recordFlowStart(ticket.number, at: now)
        updateRequestSummary(ofInstanceAt: index) { $0.requests += 1 }
        return ticket
    }

    package mutating func finishRequest(
        _ ticket: PendingRequest, _ result: BalancedRequestOutcome, at now: MonotonicTime
    ) {
        // Ignore the result if the instance is no longer in the route, or has no open requests. If an instance was removed and
        // added again, its `load` no longer includes its earlier requests.
        guard let index = instanceIndex(of: ticket.link), members[index].load > 0 else { return }
        if result == .succeeded {
            members[index].candidate.experience.recordSuccess()
            recordLatency(ofInstanceAt: index, now - ticket.startedAt, at: now)
        } else if result == .failed || now >= ticket.overdueAt {
            _ = members[index].candidate.experience.recordFailure(
                ticket.number, InstanceRequestStatistics.pauseReason, at: now)
            updateRequestSummary(ofInstanceAt: index) { $0.failures += 1 }
        }
        members[index].candidate.experience.recordFlowEnd(ticket.number)
    }

    /// Updates an instance's latency from a response, and marks the instance as slow if another one is much faster. Slowness is
    /// judged only on a response, because an old latency may come from requests that were slow on all instances.
    private mutating func recordLatency(
        ofInstanceAt index: Int, _ duration: MonotonicTime.Duration, at now: MonotonicTime
    ) {
        let latency: UInt64 = min(duration.nanoseconds, members[index].latency * 5 / 4 + 100_000)
        (members[index].latency, members[index].lastDuration) = (latency, duration.nanoseconds)
        let isSlow: Bool =
            latency > Self.slowMargin
            && members.contains { other in
                other.state == .open && other.lastDuration.map { latency > 3 * $0 + Self.slowMargin } == true
            }
        members[index].slowUntil = isSlow ? now + min(.init(nanoseconds: 10 * latency), .seconds(10)) : now
    }

    private mutating func updateRequestSummary(
        ofInstanceAt index: Int, _ change: (inout InstanceRequestStatistics) -> Void
    ) {
        var summary: InstanceRequestStatistics =
            members[index].summary ?? InstanceRequestStatistics(link: members[index].candidate.link)
        change(&summary)
        members[index].summary = summary
    }

    package mutating func takePerInstanceRequestSummaries(at now: MonotonicTime)
        -> [InstanceRequestStatistics]
    {
        members.indices.compactMap { index in
            var summary: InstanceRequestStatistics? = members[index].summary.take()
            summary?.hasUnanswered = members[index].load > 0
            // Report that an instance is paused (excluded from selection) only if the route has other instances.
            if members.count > 1, let end = members[index].candidate.experience.pause?.end, now < end {
                summary?.pause = end - now
            }
            return summary
        }
    }
}
