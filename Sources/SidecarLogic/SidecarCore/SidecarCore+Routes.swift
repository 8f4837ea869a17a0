// Flows among the instances of a callee: what is known of each, and which one is chosen.
//
// `InstanceChoice` has the rules. What they go by comes from three places: the policy (shares of versions), the instance
// (its version by its certificate, its host by the issuer, its zone by its announcement, its load by its verdicts) and
// the own flows (latency and failures).

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The state by which flows to a callee are routed.
    struct CalleeRoutes {
        /// Keyed by instance and port, for instances that are announced or connected.
        var experiences: [InstancePort: InstanceStatistics] = [:]
        /// Begins with the first flow that has a choice of versions.
        var spread: FlowSpread?
        var subsets: [Subset: SubsetRoute] = [:]
    }

    struct InstancePort: Hashable {
        var instance: InstanceID
        var port: ServicePort
    }

    struct LinkRoute {
        var version: VersionPrefix?
        /// Nil for an instance with its workload's address.
        var statement: InstanceStatement?
        /// As it was announced when the session began.
        var zone: Zone?
        /// The number by which this sidecar knows its caller.
        var number: UInt32?
        /// The load that the instance last reported; `others` excludes this sidecar's flows.
        var told: (load: InstanceLoad, others: Int, at: MonotonicTime)?
    }

    struct FlowRoute {
        /// Set if the flow is for some of the instances alone.
        var subset: Subset?
        /// The point that selects the flow's share; it stays the same if the flow moves.
        var point: UInt64?
        /// The instance that has the flow, or is asked.
        var target: InstancePort?
        var acceptedAt: MonotonicTime?
        var isMeasured = false
        /// The callee's side reset the flow.
        var isReset = false
    }

    // MARK: The choice

    /// Chooses among the instances that take the flow at once.
    mutating func choose(for id: FlowHandle) -> LinkID? {
        guard let flow = flows[id] else { return nil }
        let all = candidates(for: flow)
        guard all.count > 1 else { return all.first?.link }
        var split: (shares: VersionShares, point: UInt64)?
        if flow.route.subset?.isVersion != true, let shares = splits[flow.workload] {
            let point = flow.route.point ?? nextPoint(of: flow.workload)
            flows[id]?.route.point = point
            split = (shares, point)
        }
        return InstanceChoice.pick(all, split: split, at: now.monotonic, chances: &chances)?.link
    }

    private func candidates(for flow: Flow) -> [InstanceChoice.Candidate] {
        (callees[flow.workload]?.sessions ?? []).compactMap { id in
            guard !flow.refusals.contains(id), has(flow.route.subset, id),
                welcome(flow.port, on: id) == .open
            else { return nil }
            return candidate(id, flow.workload, flow.port)
        }
    }

    func candidate(
        _ id: LinkID, _ name: WorkloadName, _ port: ServicePort
    ) -> InstanceChoice.Candidate? {
        guard let link = links[id], let instance = link.session?.certificate.instance else { return nil }
        let place = InstancePort(instance: instance, port: port)
        return InstanceChoice.Candidate(
            link: id, locality: locality(of: id), version: link.route.version,
            experience: reviewed(callees[name]?.routes.experiences[place] ?? InstanceStatistics()),
            others: link.route.told.map { told in
                Double(told.others)
                    / (1 + (now.monotonic - told.at).seconds / InstanceStatistics.memory.seconds)
            } ?? 0)
    }

    /// A probing flow may have been answered and still be open.
    private func reviewed(_ experience: InstanceStatistics) -> InstanceStatistics {
        guard let trial = experience.pause?.trial, flows[trial]?.permit?.bytesReceived ?? 0 > 0 else {
            return experience
        }
        var experience = experience
        experience.succeeded()
        return experience
    }

    private mutating func nextPoint(of name: WorkloadName) -> UInt64 {
        var spread = callees[name]?.routes.spread ?? newSpread(of: name)
        defer { callees[name]?.routes.spread = spread }
        return spread.next()
    }

    /// If several instances have numbered this caller, all callers use the same instance's number.
    private mutating func newSpread(of name: WorkloadName) -> FlowSpread {
        let numbers = (callees[name]?.sessions ?? []).compactMap { id -> (InstanceID, UInt32)? in
            guard let link = links[id], let told = link.route.told,
                let instance = link.session?.certificate.instance
            else { return nil }
            return (instance, told.load.caller)
        }
        let first = numbers.min { $0.0.bytes.lexicographicallyPrecedes($1.0.bytes) }
        return first.map { FlowSpread(caller: UInt64($0.1)) } ?? FlowSpread(at: chances.next())
    }

    func locality(of id: LinkID) -> Locality {
        locality(issuerKeyID: links[id]?.session?.certificate.issuerKeyID, zone(of: id))
    }

    private func locality(issuerKeyID: [UInt8]?, _ zone: Zone?) -> Locality {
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

    /// Near instances first, then in an order unique to this caller: the first to answer gets a short-lived caller's only flow.
    func dialPlace(of instance: InstanceID, _ name: WorkloadName) -> UInt64 {
        let provider = callees[name]?.providers[instance]
        let locality = locality(
            issuerKeyID: provider?.certificate.issuerKeyID, provider?.announcement.zone)
        let seed = (instance.bytes + self.instance.bytes).reduce(UInt64(0)) { $0 &* 31 &+ UInt64($1) }
        var order = SeededRandom(seed: seed)
        return UInt64(locality.rawValue) << 62 | order.next() >> 2
    }
}
