// The gossip state of one peer: the changes that it is known to have, and those in flight to it.

import Primitives

extension StateGossip {
    struct Peer: Sendable {
        let id: InstanceID
        /// The peer's replica id, from its latest digest. Nil before the first digest, or if the latest one was rejected.
        var replica: ReplicaID?
        /// The time at which the peer's last message arrived.
        var heardAt = MonotonicTime(nanoseconds: 0)
        /// The sequence number of the peer's last digest.
        var digestNumber: UInt64 = 0
        /// The changes that the peer has reported having, or has sent itself.
        var known = VersionVector()
        /// The changes that were sent to the peer, or that it already had.
        var sent = VersionVector()
        /// The peer's version vector at the last check of its progress.
        var lastDigest: VersionVector?
        var pace = PeerDigestAndRepairState()
        /// The other replicas whose changes this replica is relaying to the peer.
        var relays: [ReplicaID] = []
        var flights: [InFlightMessage] = []
        var inFlight = 0
        /// How much has been sent of an encoded change (delta) that is too large for one message. Among the changes by the same
        /// replica, this change is the next to send.
        var partial: GossipMessage.DeltaFragmentProgress?
        /// Whether the peer has acknowledged a fragment of a large delta since its progress was last checked.
        var hasProgressed = false
        var assembly = DeltaReassembler()
        /// Whether this replica has told the peer, since the peer's last version summary (digest), that the local log lacks
        /// changes that the peer needs.
        var isToldTruncated = false
        /// Whether the peer last reported that it rejects this replica's messages.
        var refuses = false
        var fetch: IncomingStateTransfer?
        var serve: OutgoingStateTransfer?

        struct InFlightMessage: Sendable {
            var origin: ReplicaID
            var to: UInt64
            /// If the message carried a piece of a large change, the offset in that change at which the piece ends. Nil if the
            /// message carried whole changes.
            var end: UInt64?
            var bytes: Int
        }

        init(id: InstanceID) { self.id = id }
    }
}

extension StateGossip.Peer {
    mutating func recordPeerHasChanges(from origin: ReplicaID, upTo counter: UInt64) {
        if known[origin] < counter { known[origin] = counter }
        if sent[origin] < counter { sent[origin] = counter }
    }

    mutating func addRelayedOrigin(_ origin: ReplicaID) {
        if !relays.contains(origin) {
            relays.append(origin)
            relays.sort()
        }
    }

    /// Returns whether the peer has reported no further changes by the replica `origin` since the peer's progress was last checked.
    func hasStalled(onOrigin origin: ReplicaID) -> Bool {
        lastDigest.map { $0[origin] == known[origin] } ?? false
    }

    /// Prepares to resend changes on which the peer has made no progress. For each replica that wrote such changes, moves the
    /// send position back to what the peer has acknowledged. Also restarts a stalled transfer of a large change. Returns the
    /// number of resulting retransmissions.
    mutating func rewindStalledSendPositions() -> UInt64 {
        guard let last = lastDigest else { return 0 }
        var again: UInt64 = 0
        for entry in sent.entries where entry.counter > known[entry.replica] {
            guard last[entry.replica] == known[entry.replica] else { continue }
            sent[entry.replica] = known[entry.replica]
            flights.removeAll { $0.origin == entry.replica }
            again += 1
        }
        if let stuck = partial, !hasProgressed {
            partial = nil
            flights.removeAll { $0.origin == stuck.origin }
            again += 1
        }
        hasProgressed = false
        inFlight = flights.reduce(0) { $0 + $1.bytes }
        return again
    }

    mutating func handleAcknowledgement(
        _ version: VersionVector, _ progress: GossipMessage.DeltaFragmentProgress?
    ) {
        for entry in version.entries { recordPeerHasChanges(from: entry.replica, upTo: entry.counter) }
        flights.removeAll { flight in
            if known[flight.origin] >= flight.to { return true }
            guard let progress, let end = flight.end else { return false }
            hasProgressed = true
            return progress.origin == flight.origin && end <= progress.offset
        }
        inFlight = flights.reduce(0) { $0 + $1.bytes }
        if let partial, known[partial.origin] >= partial.from { self.partial = nil }
    }
}

// MARK: - Sending

extension StateGossip {
    /// Sends the peer the changes that it lacks: this replica's own, and those relayed from other replicas. Stops when the limit
    /// on data in flight is reached.
    mutating func sendPendingDeltas(_ index: Int, _ store: ReplicatedStore, _ effects: inout [Effect]) {
        // Send nothing until the peer's first digest has arrived, because the digest tells which changes the peer already has.
        guard peers[index].lastDigest != nil else { return }
        sendDeltas(store.replica, index, store, &effects)
        for origin in peers[index].relays {
            let before = peers[index].sent[origin]
            sendDeltas(origin, index, store, &effects)
            statistics.relayed += peers[index].sent[origin] &- before
            if peers[index].sent[origin] >= store.lastSeenCounter(of: origin) {
                peers[index].relays.removeAll { $0 == origin }
            }
        }
    }

    private mutating func sendDeltas(
        _ origin: ReplicaID, _ index: Int, _ store: ReplicatedStore, _ effects: inout [Effect]
    ) {
        while peers[index].inFlight < Limits.gossipInFlightBytesMaximum,
            peers[index].sent[origin] < store.lastSeenCounter(of: origin)
        {
            guard let records = store.loggedDeltas(of: origin, from: peers[index].sent[origin] + 1) else {
                guard !peers[index].isToldTruncated else { return }
                peers[index].isToldTruncated = true
                return send(.truncated(origin), index, &effects)
            }
            guard let first = records.first else { return }
            if first.bytes.count > Limits.gossipMessageBytesMaximum - GossipMessage.overhead {
                sendNextDeltaFragment(of: first, origin: origin, peerIndex: index, effects: &effects)
                continue
            }
            var deltas: [[UInt8]] = []
            var room = Limits.gossipMessageBytesMaximum - GossipMessage.overhead
            var to: UInt64 = 0
            for record in records {
                guard record.bytes.count + 4 <= room else { break }
                room -= record.bytes.count + 4
                deltas.append(record.bytes)
                to = record.to
            }
            if deltas.isEmpty {
                deltas = [first.bytes]
                to = first.to
            }
            recordUnacknowledgedMessage(
                origin: origin, lastCounter: to, pieceEnd: nil, byteCount: deltas.reduce(0) { $0 + $1.count },
                peerIndex: index)
            peers[index].sent[origin] = to
            send(.deltas(deltas), index, &effects)
        }
    }

    private mutating func sendNextDeltaFragment(
        of record: DeltaRetransmissionLog.EncodedDelta, origin: ReplicaID, peerIndex index: Int,
        effects: inout [Effect]
    ) {
        var progress = GossipMessage.DeltaFragmentProgress(origin: origin, from: record.from, offset: 0)
        if let partial = peers[index].partial, partial.origin == origin, partial.from == record.from {
            progress = partial
        }
        let start = Int(progress.offset)
        let end = min(
            start + Limits.gossipMessageBytesMaximum - GossipMessage.overhead, record.bytes.count)
        recordUnacknowledgedMessage(
            origin: origin, lastCounter: record.to, pieceEnd: UInt64(end), byteCount: end - start,
            peerIndex: index)
        progress.offset = UInt64(end)
        peers[index].partial = progress
        if end == record.bytes.count {
            peers[index].partial = nil
            peers[index].sent[origin] = record.to
        }
        send(
            .part(
                GossipMessage.DeltaFragment(
                    origin: origin, from: record.from, total: UInt64(record.bytes.count),
                    offset: UInt64(start), bytes: Array(record.bytes[start..<end]))),
            index, &effects)
    }

    private mutating func recordUnacknowledgedMessage(
        origin: ReplicaID, lastCounter to: UInt64, pieceEnd end: UInt64?, byteCount bytes: Int,
        peerIndex index: Int
    ) {
        peers[index].flights.append(Peer.InFlightMessage(origin: origin, to: to, end: end, bytes: bytes))
        peers[index].inFlight += bytes
    }
}

extension ReplicatedStore {
    func lastSeenCounter(of replica: ReplicaID) -> UInt64 {
        replicas.position(of: replica).map { seen[$0] } ?? 0
    }

    func loggedDeltas(of replica: ReplicaID, from counter: UInt64) -> ArraySlice<
        DeltaRetransmissionLog.EncodedDelta
    >? {
        replicas.position(of: replica).flatMap { log.records(ofOrigin: $0, fromCounter: counter) }
    }
}

/// Reassembles one delta at a time from its pieces. Pieces may arrive in any order within the sender's window.
struct DeltaReassembler: Sendable {
    private(set) var bytes: [UInt8] = []
    private var origin: ReplicaID?
    private var from: UInt64 = 0
    private var total: UInt64 = 0
    private var waiting: [GossipMessage.DeltaFragment] = []

    /// Adds a piece. Returns the whole delta once all its pieces have arrived, and nil until then.
    mutating func addFragment(_ part: GossipMessage.DeltaFragment) -> [UInt8]? {
        if origin != part.origin || from != part.from || total != part.total {
            self = DeltaReassembler()
            origin = part.origin
            from = part.from
            total = part.total
        }
        guard part.offset >= UInt64(bytes.count), !waiting.contains(part) else { return nil }
        let held = waiting.reduce(0) { $0 + $1.bytes.count }
        if part.offset > UInt64(bytes.count) {
            guard held + part.bytes.count <= Limits.gossipInFlightBytesMaximum * 2 else { return nil }
            waiting.append(part)
            return nil
        }
        bytes += part.bytes
        while let next = waiting.firstIndex(where: { $0.offset == UInt64(bytes.count) }) {
            bytes += waiting.remove(at: next).bytes
        }
        waiting.removeAll { $0.offset < UInt64(bytes.count) }
        guard UInt64(bytes.count) == total else { return nil }
        defer { self = DeltaReassembler() }
        return bytes
    }
}
