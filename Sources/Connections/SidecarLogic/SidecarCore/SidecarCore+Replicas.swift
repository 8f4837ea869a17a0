// Discovery, dialling and authorization of the other replicas of this workload's state store.
//
// Theory of operation
//
//   Replicas are instances of one identity whose certificates have the `replica` right for the same group. They announce
//   themselves on the workload's state topic, and each connects to all others. In each pair, the replica with the lower instance
//   ID dials; the other dials only after a timeout.
//
//   Replication needs a permit, as a flow does. The permit requires valid certificates and rights at both ends, matching policy
//   heads (versions) and a lease, and is reauthorized together with the flows. If both replicas dial at once, either session may
//   carry messages until the one that was replaced closes.
//
//   A replica is reachable if it has a session with a permit; its announcement is needed only to dial it. When the state store
//   starts, it is notified of all replicas that are already reachable.
//
//   A replica that has vanished stays announced for some minutes, and is redialled with backoff. At the limit on sessions,
//   further replicas wait, and those with the fewest failures are dialled first. At the limit on announcements, a new replica
//   displaces the unconnected one with the most failures.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Another replica that has announced itself.
    struct Replica {
        var provider: DiscoveredInstance
        /// The connection that this sidecar is opening or has opened to the replica.
        var link: LinkID?
        /// The number of failed dials and lost sessions since the replica was last reachable.
        var failures: UInt64 = 0
        /// The number of extra dials to the replica since its last message arrived. An extra dial is made when the existing
        /// session with the replica isn't responding.
        var parallelDials: UInt64 = 0
        var unreachableSince: MonotonicTime?
        /// Whether dialling this replica is postponed, because the limit on replica sessions has been reached.
        var isWaiting = false
    }

    /// Whether this instance holds a replica of its workload's state.
    var isReplica: Bool { credential?.certificate.contents.replica != nil }

    mutating func subscribeToReplicas() {
        guard isReplica, replicaTopic == nil, let credential else { return }
        let topic = TopicID(
            name: TopicName.stateTopic(for: configuration.workload), key: credential.discoveryKey)
        replicaTopic = topic
        if isNodeConnected { effects.append(.subscribe(topic)) }
    }

    // MARK: Announcements

    /// Handles a verified announcement from an instance of this workload.
    mutating func handleReplicaAnnouncement(_ provider: DiscoveredInstance) {
        let id = provider.announcement.instance
        guard id != instance, isReplica,
            provider.certificate.contents.replica?.group == credential?.certificate.contents.replica?.group
        else { return }
        let known = replicas[id]?.provider.announcement
        // Ignore a repeated or outdated announcement. Repeating an announcement doesn't extend its lifetime.
        if let known, known == provider.announcement || known.supersedes(provider.announcement) { return }
        if known == nil { makeRoomForReplica() }
        replicas[id, default: Replica(provider: provider)].provider = provider
        let isNew =
            known?.incarnation != provider.announcement.incarnation
            || known?.endpoints != provider.announcement.endpoints
        guard isNew, replicas[id]?.link == nil, replicaLinks(to: id).isEmpty else { return }
        // Of two replicas, the one with the lower instance ID dials first, so that duplicate sessions are rare.
        if instance.bytes.lexicographicallyPrecedes(id.bytes) {
            timers.remove(.redialReplica(id))
            dialReplicaOrQueue(id)
        } else {
            timers.set(.redialReplica(id), at: now.monotonic + Limits.replicaDialTimeout)
        }
    }

    /// Evicts the unconnected replica with the most failures if the table is full.
    private mutating func makeRoomForReplica() {
        guard replicas.count >= knownReplicasMaximum else { return }
        let idle = replicas.filter { $0.value.link == nil && reachedReplicas[$0.key] == nil }
        guard let last = idle.max(by: { SidecarCore.isReplicaMoreLikelyToRespond($0, than: $1) })?.key else {
            return
        }
        timers.remove(.redialReplica(last))
        replicas[last] = nil
    }

    /// Whether the replica `one` is more likely to respond than `other`, judging by their numbers of failures. A tie goes to the
    /// lower instance ID.
    private static func isReplicaMoreLikelyToRespond(
        _ one: (key: InstanceID, value: Replica), than other: (key: InstanceID, value: Replica)
    ) -> Bool {
        if one.value.failures != other.value.failures { return one.value.failures < other.value.failures }
        return one.key.bytes.lexicographicallyPrecedes(other.key.bytes)
    }

    /// Forgets a replica that has withdrawn its announcement. If a session with the replica remains, that session closes by itself.
    mutating func applyReplicaTombstone(_ tombstone: Tombstone) {
        guard let replica = replicas[tombstone.instance],
            (try? tombstone.verify(certificate: replica.provider.certificate)) != nil,
            tombstone.cancels(replica.provider.announcement)
        else { return }
        timers.remove(.redialReplica(tombstone.instance))
        replicas[tombstone.instance] = nil
    }

    mutating func dialReplicaOrQueue(_ id: InstanceID) {
        guard !isStopping, let replica = replicas[id], replica.link == nil, replicaLinks(to: id).isEmpty,
            credential != nil
        else { return }
        guard now.monotonic < replica.provider.expiry else {
            replicas[id] = nil
            return
        }
        let hasSlot = freeReplicaSlots > 0
        replicas[id]?.isWaiting = !hasSlot
        guard hasSlot else { return }
        dial(replica: id)
    }

    /// The number of further replicas that may be dialled before the session limit is reached.
    private var freeReplicaSlots: Int {
        let dialled = replicas.count { $0.value.link != nil && reachedReplicas[$0.key] == nil }
        return max(0, replicaPeersMaximum - reachedReplicas.count - dialled)
    }

    /// Dials the replicas that are waiting to be dialled, as far as the limit on replica sessions allows.
    private mutating func dialQueuedReplicas() {
        let waiting = replicas.filter { $0.value.isWaiting }
        guard !waiting.isEmpty else { return }
        for (id, _) in waiting.sorted(by: { SidecarCore.isReplicaMoreLikelyToRespond($0, than: $1) }).prefix(
            freeReplicaSlots)
        {
            dialReplicaOrQueue(id)
        }
    }

    /// Handles a connection that is being removed. Revokes the connection's permission to carry replication, and schedules a
    /// redial of the replica at its other end.
    mutating func handleReplicaLinkClosed(_ id: LinkID) {
        scheduleRetryIfDiallingSubscriber(on: id)
        links[id]?.replicaPermit?.revoke()
        links[id]?.replicaPermit = nil
        guard let peer = replicaBeingDialled(on: id) ?? replicaID(on: id), var replica = replicas[peer] else {
            return
        }
        if replica.link == id { replica.link = nil }
        replica.failures &+= 1
        let unreachableSince = replica.unreachableSince ?? now.monotonic
        replica.unreachableSince = unreachableSince
        replicas[peer] = replica
        // Let the cap on the redial delay grow with the outage. A replica that returns is then found within a fraction of the
        // outage's length.
        let timeout = min((now.monotonic - unreachableSince) / 16, Limits.replicaRedialDelayMaximum)
        let delay = min(
            Limits.redialDelayFirst * (1 << min(replica.failures, 10)),
            max(timeout, Limits.replicaRedialDelay))
        timers.set(
            .redialReplica(peer),
            at: now.monotonic + min(delay * backoffFactor, Limits.replicaRedialDelayMaximum * 3))
    }

    private func replicaBeingDialled(on id: LinkID) -> InstanceID? {
        if case .diallingReplica(let instance)? = links[id]?.phase { return instance }
        return nil
    }

    // MARK: Authorization of replication

    /// Returns the replica at the other end of a session, or nil if the peer isn't another member of this instance's replica group.
    func replicaID(on id: LinkID) -> InstanceID? {
        guard let link = links[id], link.peer?.workload.local == configuration.workload,
            let certificate = link.session?.certificate.contents, let own = credential?.certificate.contents,
            let theirs = certificate.replica, let ours = own.replica, theirs.group == ours.group,
            certificate.instance != instance
        else { return nil }
        return certificate.instance
    }

    private func replicaLinks(to peer: InstanceID) -> [LinkID] {
        links.keys.filter { replicaID(on: $0) == peer }.sorted()
    }

    /// Checks again whether each session may carry replication, and reports which replicas have become reachable or unreachable.
    /// Also retries connecting to the subscribers of this workload's pub/sub channels.
    mutating func reauthorizeReplicas() {
        connectToSubscribers()
        guard isReplica else { return }
        for id in links.keys.sorted() {
            guard replicaID(on: id) != nil, let peer = links[id]?.peer else { continue }
            let decision = authorizer.mayReplicate(peer, at: now)
            switch (decision.isAllowed, links[id]?.replicaPermit) {
            case (true, let permit?): permit.revalidate()
            case (true, nil): links[id]?.replicaPermit = authorizer.makeFlowPermit(for: decision)
            case (false, let permit?):
                permit.revoke()
                links[id]?.replicaPermit = nil
            case (false, nil): break
            }
        }
        updateAndReportReachableReplicas()
    }

    /// Reauthorizes replication after session `id` has received a HEAD frame, which reports the peer's policy version. If that
    /// session is still allowed, the other sessions aren't checked. Each session receives the frame regularly, so checking all of
    /// them each time would take quadratic time.
    mutating func reauthorizeReplicas(afterPolicyHeadOn id: LinkID) {
        guard let permit = links[id]?.replicaPermit, let peer = links[id]?.peer,
            authorizer.mayReplicate(peer, at: now).isAllowed
        else { return reauthorizeReplicas() }
        permit.revalidate()
        connectToSubscribers()
    }

    /// Reports all reachable replicas to the state store that has just started.
    mutating func handleStateStoreStarted() {
        isStateRunning = true
        updateAndReportReachableReplicas()
    }

    /// Closes the sessions with other replicas. Those replicas then reconnect, and send their opening message (hello) to the
    /// restarted state store.
    mutating func handleStateStoreStopped() {
        isStateRunning = false
        for id in links.keys.sorted() where replicaID(on: id) != nil { closeSession(id, .sessionLost) }
    }

    private mutating func updateAndReportReachableReplicas() {
        var open: [InstanceID: LinkID] = [:]
        for id in links.keys.sorted() where links[id]?.replicaPermit != nil {
            guard let peer = replicaID(on: id) else { continue }
            if let other = open[peer], links[other]?.isRetired == false || links[id]?.isRetired == true {
                continue
            }
            open[peer] = id
            replicas[peer]?.failures = 0
            replicas[peer]?.unreachableSince = nil
            replicas[peer]?.isWaiting = false
            timers.remove(.redialReplica(peer))
        }
        for peer in SidecarCore.sortedInstances(reachedReplicas.keys) {
            reachedReplicas[peer] = open.removeValue(forKey: peer)
            if reachedReplicas[peer] == nil { effects.append(.replicaDown(peer)) }
        }
        if isStateRunning {
            for peer in SidecarCore.sortedInstances(open.keys)
            where reachedReplicas.count < replicaPeersMaximum {
                reachedReplicas[peer] = open[peer]
                effects.append(.replicaUp(peer))
            }
        }
        dialQueuedReplicas()
    }

    /// Sets the limits on replicas.
    ///
    /// - Parameters:
    ///   - peers: the maximum number of connected replicas.
    ///   - known: the maximum number of stored announcements.
    package mutating func setReplicaLimits(maxConnected peers: Int, maxAnnounced known: Int) {
        replicaPeersMaximum = peers
        knownReplicasMaximum = known
    }

    private static func sortedInstances(_ peers: some Sequence<InstanceID>) -> [InstanceID] {
        peers.sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
    }

    // MARK: Messages

    /// Sends a message to a replica. Drops the message if the replica is unreachable, because the replication protocol resends
    /// missing data.
    mutating func sendStateMessage(_ message: [UInt8], to peer: InstanceID) {
        guard message.count <= Limits.stateMessageBytesMaximum else {
            return log(.error, "cannot send state message: too large (\(message.count) bytes)")
        }
        guard let link = reachedReplicas[peer],
            links[link]?.replicaPermit?.authorizeAndCountSent(message.count) == true
        else { return }
        noteMessageSentToReplica(peer, on: link)
        effects.append(.send(link, .state(message)))
    }

    mutating func handleStateMessage(_ message: [UInt8], on id: LinkID) {
        guard let peer = replicaID(on: id) else {
            log(
                .warning,
                "state from \(links[id]?.peer?.workload.description ?? "a peer") refused: not a replica")
            return closeSession(id, .protocolError)
        }
        recordReplicaReply(from: peer, on: id)
        // Drop a message that arrives before the state store has been notified of its sender. The sender will send the data again.
        guard reachedReplicas[peer] != nil,
            links[id]?.replicaPermit?.authorizeAndCountReceived(message.count) == true
        else { return }
        effects.append(.replicated(message, from: peer))
    }
}

extension Authorizer {
    /// Decides whether this workload's state may be exchanged with the peer.
    func mayReplicate(_ peer: Peer, at now: Now) -> Decision {
        guard peer.workload == configuration.workload else { return .deny("another workload's replica") }
        if let refusal = denialIfSessionIsInvalid(with: peer, at: now) { return refusal }
        if let refusal = policyDenialOfReplication(with: peer, at: now) { return refusal }
        return .allow("replica")
    }
}

extension Limits {
    /// The maximum number of connected replicas, which allows for a replica on every other host of a domain.
    package static let replicaPeersMaximum = registeredHostsMaximum - 1
    /// The maximum number of stored replica announcements, including those of vanished replicas.
    package static let knownReplicasMaximum = 4 * registeredHostsMaximum
    /// How long the instance with the higher id waits for the other one to dial.
    package static let replicaDialTimeout = MonotonicTime.Duration.seconds(1)
    /// The initial cap on the delay between redials of a replica. Replicas that lost their session in a partition recover only
    /// when redialled, so the cap starts short and grows with the outage.
    package static let replicaRedialDelay = MonotonicTime.Duration.milliseconds(250)
    package static let replicaRedialDelayMaximum = MonotonicTime.Duration.seconds(5)
}
