// Handles replicas that leave. Each departure is written to the log, so that it survives a restart.
//
// A replica may be removed permanently with CRDT.FORGET. If that command ran on another replica, this replica learns of the
// removal from that replica's gossip digests. A replica may also announce its own clean shutdown, and return later
// (ReplicatedStore+Absence.swift).

import Primitives

extension StateReplica {
    /// Applies the CRDT.FORGET commands of this event loop iteration to the store. Then writes a log record for each newly
    /// removed replica.
    mutating func persistRemovedReplicas() {
        for hash in facts.leaving { store.removeReplica(withHash: hash) }
        if !facts.leaving.isEmpty { refreshReplicaList() }
        facts.leaving.removeAll()
        guard store.removed != keptDepartures else { return }
        for hash in store.removed.subtracting(keptDepartures).sorted() {
            var record: [UInt8] = []
            record.appendBigEndian(hash)
            do {
                lastRecord = try log.appendRecord(record, type: LogRecordType.departure, isReserved: true)
            } catch {
                return effects.append(.failed("cannot save a replica's departure: \(error)"))
            }
        }
        keptDepartures = store.removed
    }

    /// Replays a log record that says that a replica was permanently removed. If the log has no changes from that replica, the
    /// data is unaffected.
    mutating func replayReplicaRemovalLogRecord(_ payload: [UInt8]) {
        store.removeReplica(withHash: payload.reduce(0) { $0 << 8 | UInt64($1) })
    }

    // MARK: Announcing a clean shutdown

    /// Begins a clean shutdown, because this process will exit soon. Normally the workload's program has already exited.
    package mutating func beginShutdown(at now: Now, effects: inout [Effect]) {
        guard isServing, !gossip.peers.isEmpty else { return effects.append(.leads(false)) }
        isLeaving = true
    }

    /// Finishes the shutdown once the last client has disconnected. Tells the peers the number of the last change made under this
    /// replica's current ID, and stops accepting writes.
    mutating func finishShutdownIfIdle(at now: Now) {
        guard isLeaving, isServing, server.clients.isEmpty else { return }
        commitPendingMutations(at: now)
        persistRemovedReplicas()
        announceShutdownToPeers(at: now)
        phase = .left
        effects.append(.leads(false))
    }

    mutating func announceShutdownToPeers(at now: Now) {
        if !gossip.peers.isEmpty, let delta = store.writeNoOpBeforeShutdown(at: now) {
            persistDelta(delta.encoded())
            passInputToGossip(.committed, at: now)
        }
        let own = (name: store.replica, counter: store.lastSeenCounter(of: store.replica))
        for peer in gossip.peerIDs { sendShutdownNotices(peer, [own]) }
    }

    private mutating func sendShutdownNotices(
        _ peer: InstanceID, _ ended: [(name: ReplicaID, counter: UInt64)]
    ) {
        var message = CompactWriter()
        message.writeByte(MessageKind.farewell)
        for (name, counter) in ended {
            name.encode(into: &message)
            message.writeVarint(counter)
        }
        effects.append(.send(message.bytes, to: peer))
    }

    mutating func receiveShutdownNotices(_ message: ArraySlice<UInt8>, from peer: InstanceID, at now: Now) {
        guard let speaker = gossip.peers.first(where: { $0.id == peer })?.replica,
            store.isKnownLiveReplica(speaker)
        else { return }
        var reader = CompactReader(Array(message))
        do throws(CompactDecodingError) {
            while reader.remaining > 0 {
                let name = try ReplicaID(from: &reader)
                store.recordShutdownNotice(of: name, after: try reader.readVarint(), at: now.monotonic)
            }
        } catch {
            reportRejectedPeerMessage(.malformed(error), from: peer, at: now)
        }
    }

    /// Tells the replicated store which replicas are connected. If the store stops waiting for a replica that has shut down
    /// cleanly, this method writes that shutdown to the log.
    mutating func updateAbsentReplicas(at now: Now) {
        store.recomputeAbsentReplicas(reachable: gossip.peers.compactMap(\.replica), at: now.monotonic)
        for name in store.stopWaitingForShutDownReplicas(at: now.monotonic) {
            var record = CompactWriter()
            name.encode(into: &record)
            do {
                lastRecord = try log.appendRecord(record.bytes, type: LogRecordType.end, isReserved: true)
            } catch {
                return effects.append(.failed("cannot save a replica's shutdown: \(error)"))
            }
            effects.append(
                .log(
                    .info, "replica \(name) shut down cleanly; not waiting for it until it returns")
            )
        }
    }

    /// Relays other replicas' shutdown announcements to the peers that missed them. Sends only in gossip rounds 1, 2, 4, 8 and so
    /// on, because a peer on an earlier release doesn't understand the announcements, and would otherwise get them in every
    /// round.
    mutating func relayMissedShutdownNotices() {
        let ended = store.shutDownReplicas
        let basis = ended.map(\.name) + gossip.peers.compactMap(\.replica)
        if basis != endsTold.basis { endsTold = (basis, 0) }
        endsTold.rounds += 1
        guard !ended.isEmpty, endsTold.rounds & (endsTold.rounds - 1) == 0 else { return }
        for peer in gossip.peers {
            guard let replica = peer.replica else { continue }
            let updates = ended.filter { !store.hasPeer(replica, stoppedAccepting: $0.name) }
            if !updates.isEmpty { sendShutdownNotices(peer.id, updates) }
        }
    }

    /// Collects garbage in a replica without peers, which has no gossip rounds to do so.
    mutating func collectGarbageIfNoPeers(at now: Now) {
        let bound = store.absentLogBytesMaximum == 0 ? 1 : loneWeight
        guard gossip.nextDeadline == nil, store.log.approximateMemorySize >= bound else { return }
        updateAbsentReplicas(at: now)
        store.collectGarbage()
        loneWeight = store.log.approximateMemorySize + Limits.loneLogBytes
    }

    /// Copies the current replica list into the statistics that CRDT.REPLICAS reads.
    mutating func refreshReplicaList() {
        facts.standings = store.standings
        facts.contexts = store.contexts
        facts.connected = gossip.peers.compactMap(\.replica)
        facts.refusedBy = gossip.peers.filter(\.refuses).map { "\($0.replica?.description ?? "\($0.id)")" }
    }
}

extension ReplicaStatistics {
    var replicas: [ReplicaDescription] {
        var found: [ReplicaDescription] = []
        for (index, name) in names.enumerated() where index < standings.count {
            guard let standing = standings[index].name else { continue }
            let context = index == 0 ? seen : index < contexts.count ? contexts[index] : []
            var counters: [(name: String, counter: UInt64)] = []
            for (other, counter) in context.enumerated() where counter > 0 && other < names.count {
                guard other < standings.count, standings[other].hasContext else { continue }
                counters.append((names[other].description, counter))
            }
            found.append(
                ReplicaDescription(
                    name: name.description, standing: index == 0 ? "own" : standing,
                    isConnected: connected.contains(name), changes: index < seen.count ? seen[index] : 0,
                    seen: counters.sorted { $0.name < $1.name }))
        }
        return found.sorted { $0.name < $1.name }
    }

    /// Schedules a replica's permanent removal for the end of the turn. Returns an error message if that isn't allowed, and
    /// otherwise nil.
    func scheduleReplicaRemovalOrReturnError(replicaHash hash: UInt64) -> String? {
        guard let own = names.first, own.hash != hash else {
            return "a replica cannot forget itself: stop it, then run this command on another replica"
        }
        let name = ReplicaID(hash: hash, epoch: 0).description.dropLast(2)
        if connected.contains(where: { $0.hash == hash }) {
            return "replica \(name) is connected: stop it first, because a forgotten replica cannot rejoin"
        }
        guard names.contains(where: { $0.hash == hash && $0 != ReplicaIndexTable.nobody }) else {
            return "unknown replica \(name): see CRDT.REPLICAS"
        }
        leaving.append(hash)
        return nil
    }
}

extension ReplicaLifecycle {
    /// The status name that CRDT.REPLICAS shows, or nil for an unused index.
    fileprivate var name: String? {
        switch self {
        case .live: "live"
        case .left: "left"
        case .sealed: "sealed"
        case .retired: "retired"
        case .free: nil
        }
    }
}
