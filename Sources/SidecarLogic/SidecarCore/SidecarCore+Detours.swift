// Ways around a broken path: hosts that pass calls on, and replicas whose session has fallen silent.
//
// Theory of operation
//
//   dial ──(nothing from the callee's own places)──▶ relays that it names ──▶ hosts that this one reaches
//
//   One of these hosts may reach the callee's host, and passes the call on; the others know nothing of the callee and close the
//   connection. So each dial asks some of them, and the next one others.
//
//   Replicas speak each second. A replica that is silent for longer is dialled beside the session that it has, since a path may
//   end without notice. The new session takes the place of the old one, whichever way it goes. The replicas of a domain's
//   own state mostly don't speak, so their sidecars ask for a reply first.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    struct Detours {
        var endpoints: [Endpoint] = []
        /// Others connect to this host, though it may name relays.
        var isOpen = false
    }

    /// The relays to try besides an instance's own endpoints.
    ///
    /// - Parameter turn: how many dials have failed before.
    func relays(of provider: Provider, turn: UInt64) -> [Endpoint] {
        let named = provider.announcement.relays
        guard provider.certificate.issuerKeyID != credential?.certificate.issuerKeyID else { return named }
        let others = detours.endpoints.filter { !provider.announcement.endpoints.contains($0) }
        let count = min(Limits.detoursTried, others.count)
        return named
            + (0..<count).map { others[(Int(turn % UInt64(others.count)) * count + $0) % others.count] }
    }

    // MARK: Replicas

    /// A message leaves for a replica, so an answer or a message of its own is expected.
    mutating func awaitWord(of peer: InstanceID, on id: LinkID) {
        guard let replica = replicas[peer], let since = links[id]?.stateAwaited else {
            links[id]?.stateAwaited = now.monotonic
            if isDomainStore { timers.set(.replicaWord(id), at: now.monotonic + Limits.replicaWordDuration) }
            return
        }
        let timeout = Limits.replicaSilence * crowding * (1 << min(replica.dialsBeside, 4))
        guard now.monotonic - since >= timeout, !isDialled(replica) else { return }
        links[id]?.stateAwaited = now.monotonic
        replicas[peer]?.dialsBeside &+= 1
        log(.info, "replica \(peer) is not responding; opening a second session")
        dial(replica: peer)
    }

    mutating func heardWord(of peer: InstanceID, on id: LinkID) {
        links[id]?.stateAwaited = nil
        replicas[peer]?.dialsBeside = 0
        if isDomainStore { timers.remove(.replicaWord(id)) }
    }

    /// Every sidecar answers CALLS, by its verdicts.
    mutating func replicaWordDue(_ id: LinkID) {
        if links[id]?.stateAwaited != nil { effects.append(.send(id, .calls(.anyPort))) }
    }

    /// The factor of the pauses between dials. In a large domain all hosts dial a silent one, and each dial adds to an overload.
    var crowding: UInt64 { UInt64(isDomainStore ? 1 + reachedReplicas.count / Limits.replicasPerSilence : 1) }

    var isDomainStore: Bool { configuration.workload == .domainStore }

    private func isDialled(_ replica: Replica) -> Bool {
        if case .diallingReplica? = replica.link.flatMap({ links[$0]?.phase }) { true } else { false }
    }

    /// The replica is reached through a relay: perhaps the direct way is open again.
    mutating func seekReplica(_ peer: InstanceID) {
        guard let replica = replicas[peer], !isDialled(replica) else { return }
        dial(replica: peer, isDirect: true)
    }

    /// - Parameter isDirect: not through a relay.
    mutating func dial(replica id: InstanceID, isDirect: Bool = false) {
        guard let replica = replicas[id], let topic = replicaTopic else { return }
        lastLink += 1
        let link = LinkID(number: lastLink)
        links[link] = Link(phase: .diallingReplica(id), establishedAt: now.monotonic)
        replicas[id]?.link = link
        let announcement = replica.provider.announcement
        var target = DialTarget(
            endpoints: announcement.ownEndpoints, staticKey: announcement.staticKey,
            workload: configuration.workload, topic: topic, versions: announcement.versions)
        if !isDirect {
            target.relays = relays(of: replica.provider, turn: replica.failures &+ replica.dialsBeside)
            target.relayTimeout = Limits.callTimeout
        }
        effects.append(.dial(link, target))
    }
}

extension Limits {
    /// Hosts that one dial asks to pass a call on, besides the relays that the callee names.
    static let detoursTried = 4
    /// How long a replica may be silent before it is dialled again; doubled each time, until it answers.
    static let replicaSilence = MonotonicTime.Duration.seconds(2)
    /// In a domain's own state the pauses between dials count once more for so many replicas.
    static let replicasPerSilence = 8
    /// How long a replica of that state may be silent before its sidecar is asked for a reply: more than a heartbeat takes.
    static let replicaWordDuration = MonotonicTime.Duration.milliseconds(1_200)
}
