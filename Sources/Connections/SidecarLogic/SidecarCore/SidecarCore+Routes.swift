// Load balancing across a callee's instances.
//
// `InstanceSelector` implements the algorithm. Its inputs come from the policy (traffic splits), from the
// instance (version in its certificate, host from its issuer, zone in its announcement, load in its verdicts)
// and from local flows (latency and failures).

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The load-balancing state for a callee.
    struct CalleeBalancingState {
        /// The statistics of each announced or connected instance, per port.
        var statistics: [InstancePort: InstanceStatistics] = [:]
        /// The sequence that distributes flows over the shares of a traffic split. Created for the first flow that is subject to
        /// a split.
        var spread: TrafficSplitPointGenerator?
        var subsets: [InstanceSubset: SubsetRoutingState] = [:]
    }

    struct InstancePort: Hashable {
        var instance: InstanceID
        var port: ServicePort
    }

    struct SessionRoutingInfo {
        var version: VersionPrefix?
        /// The peer's description of its instance, or nil if the instance has no address of its own.
        var statement: InstanceAddressAndDNSInfo?
        /// The zone announced when the session was established.
        var zone: Zone?
        /// The sequence number that this sidecar has assigned to the calling peer. The number is sent with each load report.
        var number: UInt32?
        /// The load that the instance last reported; `others` excludes this sidecar's flows.
        var reportedLoad: (load: InstanceLoad, others: Int, at: MonotonicTime)?
    }

    struct FlowRoutingInfo {
        /// The subset of the callee's instances to which the flow is restricted, or nil for all instances.
        var subset: InstanceSubset?
        /// For an upstream flow of the HTTP process: `connection` is the load-balanced connection that the flow serves, and
        /// `preferred` is the instance that the process has chosen. Both are nil for other flows.
        var connection: FlowHandle?
        var preferred: LinkID?
        /// The value that selects the flow's version in a traffic split. The value is reused if the flow is retried on another
        /// instance.
        var point: UInt64?
        /// The instance that the flow was sent or offered to.
        var target: InstancePort?
        var acceptedAt: MonotonicTime?
        var isMeasured = false
        /// Whether the callee's side reset the flow.
        var isReset = false
    }

    // MARK: Selection

    /// Chooses among the instances that can accept the flow immediately.
    mutating func chooseInstance(for id: FlowHandle) -> LinkID? {
        guard let flow = flows[id] else { return nil }
        if let preferred = linkChosenByHTTPBalancer(for: flow) { return preferred }
        let all = candidateInstances(for: flow)
        guard all.count > 1 else { return all.first?.link }
        var split: (shares: ParsedTrafficSplit, point: UInt64)?
        if flow.route.subset?.isVersion != true, let shares = splits[flow.workload] {
            let point = flow.route.point ?? nextTrafficSplitSelector(of: flow.workload)
            flows[id]?.route.point = point
            split = (shares, point)
        }
        return InstanceSelector.selectCandidate(from: all, split: split, at: now.monotonic, using: &chances)?
            .link
    }

    private func candidateInstances(for flow: Flow) -> [InstanceSelector.Candidate] {
        (callees[flow.workload]?.sessions ?? []).compactMap { id in
            guard !flow.refusals.contains(id), subsetContains(flow.route.subset, session: id),
                instanceAvailability(forPort: flow.port, onSession: id) == .open
            else { return nil }
            return candidateInstance(id, flow.workload, flow.port)
        }
    }

    func candidateInstance(
        _ id: LinkID, _ name: WorkloadName, _ port: ServicePort
    ) -> InstanceSelector.Candidate? {
        guard let link = links[id], let instance = link.session?.certificate.instance else { return nil }
        let place = InstancePort(instance: instance, port: port)
        return InstanceSelector.Candidate(
            link: id, locality: locality(of: id), version: link.route.version,
            experience: statisticsIncludingRecoveryProbe(
                callees[name]?.routes.statistics[place] ?? InstanceStatistics()),
            others: link.route.reportedLoad.map { reportedLoad in
                Double(reportedLoad.others)
                    / (1 + (now.monotonic - reportedLoad.at).seconds / InstanceStatistics.memory.seconds)
            } ?? 0)
    }

    /// Returns the statistics, updated with a success if the instance's trial flow has received a response but is still open. An
    /// instance that is excluded from load balancing gets a trial flow to test whether it has recovered.
    private func statisticsIncludingRecoveryProbe(_ experience: InstanceStatistics) -> InstanceStatistics {
        guard let trial = experience.pause?.trial, flows[trial]?.permit?.bytesReceived ?? 0 > 0 else {
            return experience
        }
        var experience = experience
        experience.recordSuccess()
        return experience
    }

    mutating func nextTrafficSplitSelector(of name: WorkloadName) -> UInt64 {
        var spread = callees[name]?.routes.spread ?? makeTrafficSplitSequence(of: name)
        defer { callees[name]?.routes.spread = spread }
        return spread.nextPointOnCircle()
    }

    /// Creates the sequence that distributes flows over a traffic split. Callee instances number their callers. This caller's
    /// number determines where the sequence starts; without a number, the start is random. The number is taken from the instance
    /// with the lowest ID, so that all callers share one numbering.
    private mutating func makeTrafficSplitSequence(of name: WorkloadName) -> TrafficSplitPointGenerator {
        let numbers = (callees[name]?.sessions ?? []).compactMap { id -> (InstanceID, UInt32)? in
            guard let link = links[id], let reportedLoad = link.route.reportedLoad,
                let instance = link.session?.certificate.instance
            else { return nil }
            return (instance, reportedLoad.load.caller)
        }
        let first = numbers.min { $0.0.bytes.lexicographicallyPrecedes($1.0.bytes) }
        return first.map { TrafficSplitPointGenerator(caller: UInt64($0.1)) }
            ?? TrafficSplitPointGenerator(at: chances.next())
    }

    func locality(of id: LinkID) -> InstanceProximity {
        locality(issuerKeyID: links[id]?.session?.certificate.issuerKeyID, zone(of: id))
    }

    private func locality(issuerKeyID: [UInt8]?, _ zone: Zone?) -> InstanceProximity {
        if issuerKeyID != nil, issuerKeyID == credential?.certificate.issuerKeyID { return .host }
        return zone != nil && zone == endpoints.zone ? .zone : .elsewhere
    }

    func zone(of id: LinkID) -> Zone? {
        guard let link = links[id], let certificate = link.session?.certificate,
            let name = link.peer?.workload, let instance = certificate.instance
        else { return nil }
        let provider = callees[name]?.providers[instance]
        return provider.map(\.announcement.zone) ?? link.route.zone
    }

    /// Returns the sort key for dialling an instance: nearest first, then in an order that differs for each caller. Otherwise,
    /// short-lived callers would all send their only flow to the same instance.
    func dialSortKey(of instance: InstanceID, _ name: WorkloadName) -> UInt64 {
        let provider = callees[name]?.providers[instance]
        let locality = locality(
            issuerKeyID: provider?.certificate.issuerKeyID, provider?.announcement.zone)
        let seed = (instance.bytes + self.instance.bytes).reduce(UInt64(0)) { $0 &* 31 &+ UInt64($1) }
        var order = SeededRandom(seed: seed)
        return UInt64(locality.rawValue) << 62 | order.next() >> 2
    }
}
