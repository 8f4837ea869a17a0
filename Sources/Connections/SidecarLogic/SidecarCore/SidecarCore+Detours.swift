// Routing around a broken path: relaying through other hosts, and redialling silent replicas.
//
// Theory of operation
//
//     dial ──(no response from the callee's endpoints)──▶ its announced relays ──▶ other reachable hosts
//
//   A host that is tried as a relay forwards the connection if it can reach the callee's host, and otherwise closes the
//   connection. Each dial therefore tries a different subset of the hosts.
//
//   Replicas exchange messages every second. A path can fail without notice, so a replica that is silent for longer is dialled
//   again while its session stays open. The new session replaces the old one, whatever its path. Replicas of the domain store are
//   mostly idle, so their sidecars send a probe before dialling again.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    struct FallbackRelayInfo {
        var endpoints: [Endpoint] = []
        /// Whether other hosts can connect to this host directly. May be true even if this host also advertises relays.
        var isOpen = false
    }

    /// Returns the relays to try in addition to an instance's own endpoints.
    ///
    /// - Parameter turn: the number of earlier failed dials, which selects the subset of hosts to try.
    func relayEndpointsToTry(for provider: DiscoveredInstance, failedDials turn: UInt64) -> [Endpoint] {
        let named = provider.announcement.relays
        guard provider.certificate.issuerKeyID != credential?.certificate.issuerKeyID else { return named }
        let others = detours.endpoints.filter { !provider.announcement.endpoints.contains($0) }
        let count = min(Limits.detoursTried, others.count)
        return named
            + (0..<count).map { others[(Int(turn % UInt64(others.count)) * count + $0) % others.count] }
    }

    // MARK: Replicas

    /// Notes that a message was sent to a replica, and redials the replica if it has been silent too long.
    mutating func noteMessageSentToReplica(_ peer: InstanceID, on id: LinkID) {
        guard let replica = replicas[peer], let since = links[id]?.stateAwaited else {
            links[id]?.stateAwaited = now.monotonic
            if isDomainStore { timers.set(.replicaProbe(id), at: now.monotonic + Limits.replicaProbeDelay) }
            return
        }
        let timeout = Limits.replicaSilence * backoffFactor * (1 << min(replica.parallelDials, 4))
        guard now.monotonic - since >= timeout, !isBeingDialled(replica) else { return }
        links[id]?.stateAwaited = now.monotonic
        replicas[peer]?.parallelDials &+= 1
        log(.info, "replica \(peer) is not responding; opening a second session")
        dial(replica: peer)
    }

    mutating func recordReplicaReply(from peer: InstanceID, on id: LinkID) {
        links[id]?.stateAwaited = nil
        replicas[peer]?.parallelDials = 0
        if isDomainStore { timers.remove(.replicaProbe(id)) }
    }

    /// Probes a replica that hasn't replied. The probe is a CALLS frame (the ports that a caller wants), because sidecars of any
    /// release normally answer that frame with their access decisions.
    mutating func handleReplicaProbeTimer(_ id: LinkID) {
        if links[id]?.stateAwaited != nil { effects.append(.send(id, .calls(.anyPort))) }
    }

    /// The multiplier for the delay before reconnecting to a silent replica. For the store that all hosts share, the multiplier
    /// grows with the number of connected replicas. All hosts reconnect to a silent host, and could worsen that host's overload.
    var backoffFactor: UInt64 {
        UInt64(isDomainStore ? 1 + reachedReplicas.count / Limits.replicasPerSilence : 1)
    }

    var isDomainStore: Bool { configuration.workload == .domainStore }

    private func isBeingDialled(_ replica: Replica) -> Bool {
        if case .diallingReplica? = replica.link.flatMap({ links[$0]?.phase }) { true } else { false }
    }

    /// Retries the direct path to a replica that is connected through a relay.
    mutating func dialReplicaDirectly(_ peer: InstanceID) {
        guard let replica = replicas[peer], !isBeingDialled(replica) else { return }
        dial(replica: peer, isDirect: true)
    }

    /// Dials another replica of this workload's state store.
    ///
    /// - Parameter isDirect: whether to skip relays.
    mutating func dial(replica id: InstanceID, isDirect: Bool = false) {
        guard let replica = replicas[id], let topic = replicaTopic else { return }
        lastLink += 1
        let link = LinkID(number: lastLink)
        links[link] = PeerConnectionState(phase: .diallingReplica(id), establishedAt: now.monotonic)
        replicas[id]?.link = link
        let announcement = replica.provider.announcement
        var target = PeerDialTarget(
            endpoints: announcement.ownEndpoints, staticKey: announcement.staticKey,
            workload: configuration.workload, topic: topic, versions: announcement.versions)
        if !isDirect {
            target.relays = relayEndpointsToTry(
                for: replica.provider, failedDials: replica.failures &+ replica.parallelDials)
            target.relayTimeout = Limits.callTimeout
        }
        effects.append(.dial(link, target))
    }
}

extension Limits {
    /// The number of hosts that a dial tries as relays, in addition to the callee's announced relays.
    static let detoursTried = 4
    /// How long a replica may be silent before it is dialled again. Each unanswered dial doubles this time, for at most four doublings.
    static let replicaSilence = MonotonicTime.Duration.seconds(2)
    /// In the store that all hosts share, `backoffFactor` increases by one for each group of this many connected replicas.
    static let replicasPerSilence = 8
    /// How long a replica of the hosts' shared store may be silent before it is probed. Longer than the heartbeat interval.
    static let replicaProbeDelay = MonotonicTime.Duration.milliseconds(1_200)
}
