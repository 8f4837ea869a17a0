// Load balancing across the instances of a called workload.
//
// `InstanceSelector` implements the algorithm, with these inputs:
// - From the policy: how traffic is split between versions.
// - From each instance: its version (in its certificate), its host (in its issuer's certificate), its zone (in its announcement)
//   and its load (sent with its access decisions).
// - From this sidecar's own connections: latency and failures.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The load-balancing state for a callee.
    struct CalleeBalancingState {
        /// The statistics of each announced or connected instance, per port.
        var statistics: [InstancePort: InstanceStatistics] = [:]
        /// The sequence that distributes flows over the shares of a traffic split. Created on first use.
        var spread: TrafficSplitPointGenerator?
        var subsets: [InstanceSubset: SubsetRoutingState] = [:]
    }

    struct InstancePort: Hashable {
        var instance: InstanceID
        var port: ServicePort
    }

    struct SessionRoutingInfo {
        var version: VersionPrefix?
        /// The information from which the peer instance's address and DNS names are derived, or nil if it has no address of its own.
        var statement: InstanceAddressAndDNSInfo?
        /// The peer's zone (its group of nearby hosts), as announced when the session was established.
        var zone: Zone?
        /// This sidecar numbers the peers that call it. This is the peer's number, which is sent to the peer with each report of
        /// this instance's load.
        var number: UInt32?
        /// The load that the peer instance last reported. `others` is the number of its connections, minus those from this sidecar.
        var reportedLoad: (load: InstanceLoad, others: Int, at: MonotonicTime)?
    }

    struct FlowRoutingInfo {
        /// The subset of the callee's instances to which the flow is restricted, or nil for all instances.
        var subset: InstanceSubset?
        /// Set if the HTTP proxy process opened this flow to forward requests. `connection` is the load-balanced connection that
        /// the requests came from, and `preferred` is the instance that the proxy has chosen. Both are nil for other flows.
        var connection: FlowHandle?
        var preferred: LinkID?
        /// If traffic is split between versions of the callee, this value determines which version gets the flow. A retry on
        /// another instance reuses the value.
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
        _ id: LinkID, _ name: PeerName, _ port: ServicePort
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

    /// An instance that is excluded from load balancing gets one trial connection, to test whether it has recovered. Returns
    /// `experience` with a success added if that connection has received a response but is still open.
    private func statisticsIncludingRecoveryProbe(_ experience: InstanceStatistics) -> InstanceStatistics {
        guard let trial = experience.pause?.trial, flows[trial]?.permit?.bytesReceived ?? 0 > 0 else {
            return experience
        }
        var experience = experience
        experience.recordSuccess()
        return experience
    }

    mutating func nextTrafficSplitSelector(of name: PeerName) -> UInt64 {
        var spread = callees[name]?.routes.spread ?? makeTrafficSplitSequence(of: name)
        defer { callees[name]?.routes.spread = spread }
        return spread.nextPointOnCircle()
    }

    /// Creates the sequence that distributes connections among the versions in a traffic split. Each instance of the callee gives
    /// its callers numbers, and this caller's number determines where the sequence starts. Each caller uses the number from the
    /// connected instance with the lowest ID, so that callers normally share one numbering. Without a number, the start is
    /// random.
    private mutating func makeTrafficSplitSequence(of name: PeerName) -> TrafficSplitPointGenerator {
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
    func dialSortKey(of instance: InstanceID, _ name: PeerName) -> UInt64 {
        let provider = callees[name]?.providers[instance]
        let locality = locality(
            issuerKeyID: provider?.certificate.issuerKeyID, provider?.announcement.zone)
        let seed = (instance.bytes + self.instance.bytes).reduce(UInt64(0)) { $0 &* 31 &+ UInt64($1) }
        var order = SeededRandom(seed: seed)
        return UInt64(locality.rawValue) << 62 | order.next() >> 2
    }
}
