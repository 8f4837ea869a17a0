// A Raft group's peers: their hello messages, and how a new replica joins.
//
// Theory of operation
//
//   Each session begins with a hello, which names the group and the replica. A replica that has no group yet joins the group
//   named in a hello that it receives. The leader adds the new replica as a non-voting learner, which becomes a voter once it has
//   caught up, if the group needs more voters. A replica is ignored if it belongs to another group. A replica is notified and
//   then ignored if its disk was rolled back to a state older than its earlier messages.

import Primitives

/// A connected replica.
struct ConnectedRaftReplica {
    let instance: InstanceID
    /// The peer's Raft node ID, or nil if it hasn't sent a hello or is being ignored.
    var node: RaftNodeID?
    /// The bytes of an incomplete message.
    var arriving: [UInt8] = []
    /// Whether the peer is about to shut down.
    var isLeaving = false
    var isGuest = false
    var isWitness = false
    /// Whether the peer belongs to another Raft group.
    var isForeign = false
    /// The length-prefixed messages to send to the peer at the end of this turn.
    var leaving: [[UInt8]] = []
    /// Whether the peer accepts large messages in pieces.
    var takesPieces = false
    /// The classes of keyspace events that the peer publishes.
    var events: KeyspaceNotificationFlags = []
    var lane = LargeMessageSender()
    var arrival = LargeMessageReceiver()
}

/// The first message between two replicas.
struct RaftHelloMessage: Hashable {
    static let version: UInt8 = 1

    /// The ID of the sender's group, or 0 if it has none yet.
    var group: UInt64
    var node: RaftNodeID
    /// The sender's incarnation, a number that increases each time it starts.
    var incarnation: UInt64
    /// The receiver's latest incarnation (a number that increases with each start), as far as the sender knows. 0 if unknown.
    var known: UInt64
    /// Whether the sender may exit soon. Such a replica isn't managed and was started with `--join`, for example by a short-lived
    /// command.
    var isGuest = false
    /// Whether the sender is a witness, which votes but stores no data.
    var isWitness = false
    /// Whether the sender accepts large messages in pieces. Replicas of earlier releases don't.
    var takesPieces = true
    /// The classes of keyspace events that the sender publishes. Nil if it runs release 0.1.0, which also lacks consumer groups.
    var events: UInt16?
    /// Whether the sender can decode log entries that summarize a large change; see StrongReplica+Summaries.swift.
    var readsSummaries = true

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        out.writeByte(RaftHelloMessage.version)
        out.writeByte(
            (isGuest ? 1 : 0) | (isWitness ? 2 : 0) | (takesPieces ? 4 : 0) | (readsSummaries ? 64 : 0))
        out.writeFixedUInt64(group)
        out.writeFixedUInt64(node.number)
        out.writeVarint(incarnation)
        out.writeVarint(known)
        if let events { out.writeVarint(UInt64(events)) }
        return out.bytes
    }

    /// Decodes a hello message, ignoring fields that later versions append.
    init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = CompactReader(bytes)
        _ = try reader.readByte()
        let flags = try reader.readByte()
        isGuest = flags & 1 != 0
        isWitness = flags & 2 != 0
        takesPieces = flags & 4 != 0
        readsSummaries = flags & 64 != 0
        group = try reader.readFixedUInt64()
        node = RaftNodeID(try reader.readFixedUInt64())
        incarnation = try reader.readVarint()
        known = try reader.readVarint()
        if reader.remaining > 0 { events = UInt16(truncatingIfNeeded: try reader.readVarint()) }
    }

    init(
        group: UInt64, node: RaftNodeID, incarnation: UInt64, known: UInt64 = 0, isGuest: Bool = false,
        isWitness: Bool = false
    ) {
        self.group = group
        self.node = node
        self.incarnation = incarnation
        self.known = known
        self.isGuest = isGuest
        self.isWitness = isWitness
    }
}

extension StrongReplica {
    // MARK: Connecting to peers

    package mutating func handleReplicaConnected(
        _ instance: InstanceID, at now: Now, effects out: inout [Effect]
    ) {
        peers.removeAll { $0.instance == instance }
        peers.append(ConnectedRaftReplica(instance: instance))
        arePeersNew = true
        sendHello(to: instance)
        drainEffects(into: &out)
    }

    package mutating func handleReplicaDisconnected(
        _ instance: InstanceID, at now: Now, effects out: inout [Effect]
    ) {
        let node = peers.first { $0.instance == instance }?.node
        peers.removeAll { $0.instance == instance }
        arePeersNew = true
        if let node, !peers.contains(where: { $0.node == node }) {
            core?.handlePeerDisconnected(node, at: now.monotonic)
        }
        if isServing { processRaftEffects(at: now) }
        drainEffects(into: &out)
    }

    /// Sends hellos to the peers that connected while the log was being read.
    mutating func sendHelloToAllPeers(at now: Now) { for peer in peers { sendHello(to: peer.instance) } }

    private mutating func sendHello(to instance: InstanceID, knownIncarnation known: UInt64 = 0) {
        guard let core else { return }
        var hello = RaftHelloMessage(
            group: core.hardState.group, node: core.id, incarnation: core.hardState.incarnation, known: known,
            isGuest: settings.isGuest, isWitness: settings.core.isWitness)
        hello.events = announcedEvents.rawValue
        effects.append(.send([MessageKind.hello] + hello.encoded(), to: instance))
    }

    mutating func handleHello(_ hello: RaftHelloMessage, from peerIndex: Int, at now: Now) {
        guard let core, !isOutdated else { return }
        let instance = peers[peerIndex].instance
        if hello.node == core.id {
            return ignoreReplica(
                atPeerIndex: peerIndex,
                reason: "it has the same name as this replica: one directory is a copy of the other"
            )
        }
        if hello.group != 0, core.hardState.group != 0, hello.group != core.hardState.group {
            peers[peerIndex].isForeign = true
            return ignoreReplica(
                atPeerIndex: peerIndex,
                reason:
                    "it belongs to another group of this workload (\(hexadecimal(hello.group)), local group"
                    + " \(hexadecimal(core.hardState.group))): export the state of either replica, move its"
                    + " directory away and restart it"
            )
        }
        guard hello.known <= core.hardState.incarnation else {
            // This replica's disk was rolled back and may have lost its votes and acknowledgements, so it must stop participating.
            isOutdated = true
            for peerIndex in peers.indices { peers[peerIndex].node = nil }
            nextCheck = now.monotonic
            return
        }
        if let known = incarnations[hello.node], hello.incarnation < known {
            sendHello(to: instance, knownIncarnation: known)
            return ignoreReplica(
                atPeerIndex: peerIndex, reason: "its directory is older than its earlier messages")
        }
        // The peer has restarted if its `incarnation` number has changed. A restart may happen without this replica seeing the
        // connection close.
        let isRestarted =
            incarnations.updateValue(hello.incarnation, forKey: hello.node) != hello.incarnation
        if hello.isGuest {
            self.core?.delayLearnerPromotion(hello.node, until: now.monotonic + Limits.groupGuestTimeout)
        }
        let isNew = peers[peerIndex].node == nil || isRestarted
        peers[peerIndex].node = hello.node
        peers[peerIndex].isGuest = hello.isGuest
        peers[peerIndex].isWitness = hello.isWitness
        peers[peerIndex].takesPieces = hello.takesPieces
        peers[peerIndex].events = KeyspaceNotificationFlags(rawValue: hello.events ?? 0)
        older.removeAll { $0 == hello.node }
        if hello.events == nil, !hello.isWitness { older.append(hello.node) }
        summaries.readers.remove(hello.node)
        if hello.readsSummaries { summaries.readers.insert(hello.node) }
        arePeersNew = true
        if core.hardState.group == 0, hello.group != 0 {
            self.core?.setRaftGroupIfUnset(hello.group)
            effects.append(
                .log(.notice, "this replica joined state group \(hexadecimal(hello.group))"))
            for peer in peers { sendHello(to: peer.instance) }
        } else if isNew {
            sendHello(to: instance)
        }
        self.core?.handlePeerConnected(hello.node, at: now.monotonic)
    }

    /// Sends a new hello message to every peer if a client has changed which keyspace events this replica publishes.
    mutating func resendHellosIfKeyEventsChanged() {
        guard server.keyspace.settings.events != announcedEvents else { return }
        announcedEvents = server.keyspace.settings.events
        for peer in peers { sendHello(to: peer.instance) }
    }

    /// Records which keyspace events the peers publish, and whether any replica runs release 0.1.0.
    mutating func updatePeerCapabilities() {
        var (events, hasOlder): (KeyspaceNotificationFlags, Bool) = ([], false)
        for peer in peers where !peer.events.isDisjoint(with: [.keyspace, .keyevent]) {
            events.formUnion(peer.events)
        }
        for node in older
        where core?.members.allMembers.contains(node) == true || peers.contains(where: { $0.node == node }) {
            hasOlder = true
        }
        server.keyspace.strong.wantedEvents = events
        server.keyspace.strong.hasOlder = hasOlder
    }

    private func hexadecimal(_ number: UInt64) -> String { String(number, radix: 16) }

    private mutating func ignoreReplica(atPeerIndex peerIndex: Int, reason why: String) {
        peers[peerIndex].node = nil
        effects.append(.log(.error, "ignoring replica \(peers[peerIndex].instance): \(why)"))
        facts.refused += 1
    }

    /// On the Raft leader, adds newly connected replicas to the group as non-voting members. Skips that if it has just added or
    /// removed a witness (a voter without data).
    mutating func addNewLearners(at now: Now) {
        guard let core, core.isLeader else { return }
        if updateWitnessMembership(core.members, at: now) { return }
        let members = core.members
        let new = peers.filter { !$0.isLeaving && !$0.isWitness }.compactMap(\.node)
            .filter { !members.allMembers.contains($0) }
        guard !new.isEmpty else { return }
        _ = self.core?.changeMembership(
            voters: members.voters, learners: members.learners + new, at: now.monotonic)
    }

    /// In a group of two voters, adds a connected witness (a voter without data). If the current witness is absent and another is
    /// connected, removes the absent one first. Returns whether the membership changed.
    private mutating func updateWitnessMembership(_ members: RaftMembership, at now: Now) -> Bool {
        guard members.voters.count == 2 else { return false }
        let present = peers.filter { $0.isWitness && !$0.isLeaving }.compactMap(\.node)
        guard let first = present.first else { return false }
        guard let witness = members.witness else {
            return core?.changeWitness(to: first, at: now.monotonic) ?? false
        }
        return !present.contains(witness) && core?.changeWitness(to: nil, at: now.monotonic) ?? false
    }
}

extension Limits {
    /// The delay before a possibly short-lived replica (`RaftHelloMessage.isGuest`) may become a voter.
    static let groupGuestTimeout = MonotonicTime.Duration.seconds(3)
    /// The maximum size of the entries in one Raft message, and of a snapshot chunk. A larger entry is sent alone.
    static let groupBatchBytes = 256 << 10
    /// How long the Raft leader delays sending entries to the followers whose acknowledgements aren't needed for a quorum. The
    /// delay equals a few syncs on a fast disk.
    static let groupDeferralDelay = MonotonicTime.Duration.milliseconds(3)
}
