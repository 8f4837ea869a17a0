// The other replicas of the own workload's state: finding them, dialling them, and what may pass.
//
// Theory of operation
//
//   Replicas are instances of one identity whose certificates carry the right `replica`, with one group.
//   They announce themselves on their workload's state topic, and every one has a session with every
//   other: the one with the lower instance id dials, the other only if nothing comes of that.
//
//   State passes under a permit, as a flow's bytes do: it needs both certificates, both rights, equal
//   policy heads and a lease, and is decided again with everything else. While two sessions lead to one
//   replica (simultaneous dials), either may carry a message, and the older gives way in its time.
//
//   A session with a permit is enough for a replica to be spoken to: whether its announcement has come, and has found
//   room here, only decides whether it is dialled. The state is told of all that can be spoken to once it is there,
//   however long their sessions have been up.
//
//   A replica that has vanished is announced for some minutes more, and dialled ever more seldom. Where sessions or
//   announcements are too many, those that don't answer give way to those that come.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Another replica that has announced itself.
    struct Replica {
        var provider: Provider
        /// The session that we dial or have dialled.
        var link: LinkID?
        /// Dials and sessions that have ended since it was last reached, and when the first of them did.
        var failures: UInt64 = 0
        /// Dials made beside the replica's session since its last message.
        var dialsBeside: UInt64 = 0
        var awaySince: MonotonicTime?
        /// The replica waits to be dialled, since there are too many sessions.
        var isWaiting = false
    }

    /// Whether this instance holds a replica of its workload's state.
    var isReplica: Bool { credential?.certificate.contents.replica != nil }

    mutating func subscribeToReplicas() {
        guard isReplica, replicaTopic == nil, let credential else { return }
        let topic = TopicID(
            name: TopicName.state(configuration.workload), key: credential.discoveryKey)
        replicaTopic = topic
        if isNodeConnected { effects.append(.subscribe(topic)) }
    }

    // MARK: Announcements

    /// - Parameter provider: verified, of the own workload.
    mutating func replicaAnnounced(_ provider: Provider) {
        let id = provider.announcement.instance
        guard id != instance, isReplica,
            provider.certificate.contents.replica?.group == credential?.certificate.contents.replica?.group
        else { return }
        let known = replicas[id]?.provider.announcement
        // A repeated announcement isn't an update, and doesn't extend its lifetime.
        if let known, known == provider.announcement || known.supersedes(provider.announcement) { return }
        if known == nil { makeRoomForReplica() }
        replicas[id, default: Replica(provider: provider)].provider = provider
        let isNew =
            known?.incarnation != provider.announcement.incarnation
            || known?.endpoints != provider.announcement.endpoints
        guard isNew, replicas[id]?.link == nil, replicaLinks(to: id).isEmpty else { return }
        // The lower instance id dials, so that two sessions at once are rare; the other waits for it a while.
        if instance.bytes.lexicographicallyPrecedes(id.bytes) {
            timers.remove(.redialReplica(id))
            connectReplica(id)
        } else {
            timers.set(.redialReplica(id), at: now.monotonic + Limits.replicaDialTimeout)
        }
    }

    /// Evicts the unconnected replica with the most failures if the table is full.
    private mutating func makeRoomForReplica() {
        guard replicas.count >= knownReplicasMaximum else { return }
        let idle = replicas.filter { $0.value.link == nil && reachedReplicas[$0.key] == nil }
        guard let last = idle.max(by: { SidecarCore.isLikelier($0, than: $1) })?.key else { return }
        timers.remove(.redialReplica(last))
        replicas[last] = nil
    }

    /// Which of two is more likely to answer.
    private static func isLikelier(
        _ one: (key: InstanceID, value: Replica), than other: (key: InstanceID, value: Replica)
    ) -> Bool {
        if one.value.failures != other.value.failures { return one.value.failures < other.value.failures }
        return one.key.bytes.lexicographicallyPrecedes(other.key.bytes)
    }

    /// The replica's session, if there still is one, ends by itself.
    mutating func buryReplica(_ tombstone: Tombstone) {
        guard let replica = replicas[tombstone.instance],
            (try? tombstone.verify(certificate: replica.provider.certificate)) != nil,
            tombstone.buries(replica.provider.announcement)
        else { return }
        timers.remove(.redialReplica(tombstone.instance))
        replicas[tombstone.instance] = nil
    }

    mutating func connectReplica(_ id: InstanceID) {
        guard !isStopping, let replica = replicas[id], replica.link == nil, replicaLinks(to: id).isEmpty,
            credential != nil
        else { return }
        guard now.monotonic < replica.provider.expiry else {
            replicas[id] = nil
            return
        }
        let hasPlace = replicaPlaces > 0
        replicas[id]?.isWaiting = !hasPlace
        guard hasPlace else { return }
        dial(replica: id)
    }

    /// Free slots for further sessions, or dials.
    private var replicaPlaces: Int {
        let dialled = replicas.count { $0.value.link != nil && reachedReplicas[$0.key] == nil }
        return max(0, replicaPeersMaximum - reachedReplicas.count - dialled)
    }

    /// Slots may have become free.
    private mutating func connectWaitingReplicas() {
        let waiting = replicas.filter { $0.value.isWaiting }
        guard !waiting.isEmpty else { return }
        for (id, _) in waiting.sorted(by: { SidecarCore.isLikelier($0, than: $1) }).prefix(replicaPlaces) {
            connectReplica(id)
        }
    }

    /// A link is about to be forgotten.
    mutating func forgetReplica(on id: LinkID) {
        forgetListener(on: id)
        links[id]?.replicaPermit?.revoke()
        links[id]?.replicaPermit = nil
        guard let peer = dialledReplica(of: id) ?? replica(at: id), var replica = replicas[peer] else {
            return
        }
        if replica.link == id { replica.link = nil }
        replica.failures &+= 1
        let awaySince = replica.awaySince ?? now.monotonic
        replica.awaySince = awaySince
        replicas[peer] = replica
        // A replica that returns soon is found at once; after a long absence, within a fraction of that time.
        let timeout = min((now.monotonic - awaySince) / 16, Limits.replicaRedialDelayMaximum)
        let delay = min(
            Limits.redialDelayFirst * (1 << min(replica.failures, 10)),
            max(timeout, Limits.replicaRedialDelay))
        timers.set(
            .redialReplica(peer),
            at: now.monotonic + min(delay * crowding, Limits.replicaRedialDelayMaximum * 3))
    }

    private func dialledReplica(of id: LinkID) -> InstanceID? {
        if case .diallingReplica(let instance)? = links[id]?.phase { return instance }
        return nil
    }

    // MARK: Permits

    /// The replica at the other end of an established session; nil where it is none of ours.
    func replica(at id: LinkID) -> InstanceID? {
        guard let link = links[id], link.peer?.workload == configuration.workload,
            let certificate = link.session?.certificate.contents, let own = credential?.certificate.contents,
            let theirs = certificate.replica, let ours = own.replica, theirs.group == ours.group,
            certificate.instance != instance
        else { return nil }
        return certificate.instance
    }

    private func replicaLinks(to peer: InstanceID) -> [LinkID] {
        links.keys.filter { replica(at: $0) == peer }.sorted()
    }

    /// Decides again which sessions may carry state, and tells the shell what changed.
    mutating func decideReplicas() {
        decideChannels()
        guard isReplica else { return }
        for id in links.keys.sorted() {
            guard replica(at: id) != nil, let peer = links[id]?.peer else { continue }
            let decision = authorizer.mayReplicate(peer, at: now)
            switch (decision.isAllowed, links[id]?.replicaPermit) {
            case (true, let permit?): permit.confirm()
            case (true, nil): links[id]?.replicaPermit = authorizer.permit(for: decision)
            case (false, let permit?):
                permit.revoke()
                links[id]?.replicaPermit = nil
            case (false, nil): break
            }
        }
        tellReplicas()
    }

    /// A head that renews a lease changes nothing for the other sessions. Each session brings one every few seconds, so deciding
    /// all of them would cost a large domain the square of its size on each host.
    mutating func decideReplicas(afterHeadOn id: LinkID) {
        guard let permit = links[id]?.replicaPermit, let peer = links[id]?.peer,
            authorizer.mayReplicate(peer, at: now).isAllowed
        else { return decideReplicas() }
        permit.confirm()
        decideChannels()
    }

    /// The shell has a state from here on, which hears of all reachable replicas.
    mutating func stateBegan() {
        hasStateBegun = true
        tellReplicas()
    }

    /// Other replicas learn of it by the end of their sessions, and send a hello to the next state on new ones.
    mutating func stateEnded() {
        hasStateBegun = false
        for id in links.keys.sorted() where replica(at: id) != nil { close(id, .sessionLost) }
    }

    private mutating func tellReplicas() {
        var open: [InstanceID: LinkID] = [:]
        for id in links.keys.sorted() where links[id]?.replicaPermit != nil {
            guard let peer = replica(at: id) else { continue }
            if let other = open[peer], links[other]?.isRetired == false || links[id]?.isRetired == true {
                continue
            }
            open[peer] = id
            replicas[peer]?.failures = 0
            replicas[peer]?.awaySince = nil
            replicas[peer]?.isWaiting = false
            timers.remove(.redialReplica(peer))
        }
        for peer in SidecarCore.ordered(reachedReplicas.keys) {
            reachedReplicas[peer] = open.removeValue(forKey: peer)
            if reachedReplicas[peer] == nil { effects.append(.replicaDown(peer)) }
        }
        if hasStateBegun {
            for peer in SidecarCore.ordered(open.keys)
            where reachedReplicas.count < replicaPeersMaximum {
                reachedReplicas[peer] = open[peer]
                effects.append(.replicaUp(peer))
            }
        }
        connectWaitingReplicas()
    }

    /// - Parameters:
    ///   - peers: that there are sessions with.
    ///   - known: whose announcements are kept.
    package mutating func limitReplicas(peers: Int, known: Int) {
        replicaPeersMaximum = peers
        knownReplicasMaximum = known
    }

    private static func ordered(_ peers: some Sequence<InstanceID>) -> [InstanceID] {
        peers.sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
    }

    // MARK: Messages

    /// Nothing is kept for a replica that can't be reached: gossip repeats what it lacks.
    mutating func replicate(_ message: [UInt8], to peer: InstanceID) {
        guard message.count <= Limits.stateMessageBytesMaximum else {
            return log(.error, "cannot send state message: too large (\(message.count) bytes)")
        }
        guard let link = reachedReplicas[peer],
            links[link]?.replicaPermit?.admitSent(message.count) == true
        else { return }
        awaitWord(of: peer, on: link)
        effects.append(.send(link, .state(message)))
    }

    mutating func replicated(_ message: [UInt8], on id: LinkID) {
        guard let peer = replica(at: id) else {
            log(
                .warning,
                "state from \(links[id]?.peer?.workload.description ?? "a peer") refused: not a replica")
            return close(id, .protocolError)
        }
        heardWord(of: peer, on: id)
        // A message that arrives before the state knows its sender will be sent again.
        guard reachedReplicas[peer] != nil,
            links[id]?.replicaPermit?.admitReceived(message.count) == true
        else { return }
        effects.append(.replicated(message, from: peer))
    }
}

extension Authorizer {
    /// May the own workload's state pass to and from another instance that holds it?
    func mayReplicate(_ peer: Peer, at now: Now) -> Decision {
        guard peer.workload == configuration.workload else { return .deny("another workload's replica") }
        if let refusal = refusal(of: peer, at: now) { return refusal }
        if let refusal = refusalOfState(from: peer, at: now) { return refusal }
        return .allow("replica")
    }
}

extension Limits {
    /// Other replicas that one has sessions with: one on each host of a domain.
    package static let replicaPeersMaximum = registeredHostsMaximum - 1
    /// Announcements of replicas that are kept, those of vanished ones among them.
    package static let knownReplicasMaximum = 4 * registeredHostsMaximum
    /// How long the instance with the higher id waits for the other one to dial.
    package static let replicaDialTimeout = MonotonicTime.Duration.seconds(1)
    /// A partition isn't over for replicas before they are dialled. So the pause between dials stays short at first, and
    /// then grows with the time for which the other has been away.
    package static let replicaRedialDelay = MonotonicTime.Duration.milliseconds(250)
    package static let replicaRedialDelayMaximum = MonotonicTime.Duration.seconds(5)
}
