// A replica's client interface: thin wrappers around the server.

import Primitives

extension StateReplica {
    /// Registers a new client connection. Returns nil if the connection limit is reached.
    package mutating func acceptClient(remoteAddress address: String, localAddress local: String, at now: Now)
        -> ClientID?
    {
        server.openConnection(address: address, localAddress: local, now: now)
    }

    package mutating func receive(
        _ bytes: UnsafeRawBufferPointer, from client: ClientID, at now: Now
    ) {
        // Ignore input after this replica has announced its shutdown, because the other replicas wouldn't receive the changes.
        if case .left = phase { return }
        server.receive(bytes, from: client, now: now)
        if isServing, background.job == nil {
            StateReplica.stageLeadingSetStringMutations(from: &server.keyspace, into: &store, at: now)
        }
    }

    /// Takes the leading run of mutations that set a string value from the keyspace's pending mutations. Adds them to the delta
    /// that this event loop iteration will commit. See `ReplicatedStore.stageLeadingSetStringMutations`.
    private static func stageLeadingSetStringMutations(
        from keyspace: inout Keyspace, into store: inout ReplicatedStore, at now: Now
    ) {
        let count = keyspace.mutations.count
        store.stageLeadingSetStringMutations(
            &keyspace.mutations, likelyAt: keyspace.mutationPositions, at: now)
        keyspace.mutationPositions.removeAll(keepingCapacity: true)
        if keyspace.mutations.isEmpty {
            keyspace.mutationBytes = 0
        } else if keyspace.mutations.count < count {
            keyspace.mutationBytes = keyspace.mutations.reduce(0) { $0 + $1.valueBytes }
        }
    }

    package mutating func handleClientClosed(_ client: ClientID, at now: Now) {
        server.handleConnectionClosed(client, now: now)
    }

    /// Records that the client has stopped reading its replies, or has resumed.
    package mutating func setClientPaused(_ client: ClientID, _ isPaused: Bool) {
        server.setOutputPaused(client, isPaused)
    }

    /// Returns whether to read from the client. The method is `mutating` only to avoid copying the whole replica for the call.
    package mutating func wantsInput(from client: ClientID) -> Bool { server.wantsInput(client) }

    /// Whether all replies, including future ones, must wait for a disk sync that is in progress. If so, new requests can be read
    /// in one batch after the sync, because their replies couldn't be sent any sooner.
    package var repliesAwaitDiskSync: Bool {
        mutating get {
            guard settings.fsync == .always, isServing, mergeKeeping == .kept, server.writeRefusal == nil,
                let next = held.first
            else { return false }
            return next.record > durable && log.isSyncing
        }
    }

    /// Whether the outcome of a disk job must be handled immediately, rather than in the next event loop iteration.
    package var needsDiskOutcomesNow: Bool {
        mutating get { !isServing || log.needsOutcomesNow }
    }

    /// Sets the engine that runs the scripts of EVAL and related commands.
    package mutating func setScriptEngine(_ engine: any ScriptEngine) {
        hooks.scriptEngine = engine
        server.setHooks(hooks)
    }

    /// A short description of the replica, for log messages.
    package var summary: String { "replica \(store.replica), \(store.keyCount) keys" }
}

/// A replica's statistics for INFO and WAIT. They are copied each turn, because a command runs inside the server and can't access
/// the replica.
final class ReplicaStatistics {
    /// For each known replica, the counter of the latest change that the store has seen from it.
    var seen: [UInt64] = []
    var names: [ReplicaID] = []
    var peers = 0
    var store = ReplicatedStore.Statistics()
    var gossip = StateGossip.Statistics()
    var log: StateLogStatus?
    var fsync = ""
    var acknowledged = 0
    /// Replicas whose changes are rejected for clock skew, and how many milliseconds ahead of the local clock those changes are.
    var clocksAhead: [(ReplicaID, Int64)] = []
    var replica = ""
    /// The number of refused messages from other replicas.
    var refusals: UInt64 = 0
    /// The peers that reject this replica's changes.
    var refusedBy: [String] = []
    /// These three fields are refreshed together, for example after a gossip round. `standings` says whether each replica is live
    /// or has left. `contexts` holds the counters of the changes that each replica has seen. `connected` lists the connected
    /// replicas.
    var standings: [ReplicaLifecycle] = []
    var contexts: [[UInt64]] = []
    var connected: [ReplicaID] = []
    /// Whether a client has requested a snapshot (BGSAVE) during this event loop iteration.
    var wantsSnapshot = false
    var lastSnapshot: WallTime?
    /// The hashes of the replicas that a client has removed with CRDT.FORGET during this event loop iteration.
    var leaving: [UInt64] = []
}

extension StateReplica {
    static func makeServerHooks(
        statistics facts: ReplicaStatistics, publishQueue published: PublishedMessageQueue
    )
        -> StateServerCallbacks
    {
        var hooks = StateServerCallbacks()
        hooks.sections = [
            (name: "crdt", heading: "CRDT", fields: { facts.crdtFields }),
            (
                name: "storage", heading: "Storage",
                fields: { facts.log?.infoFields(fsync: facts.fsync) ?? [] }
            ),
        ]
        hooks.acknowledgedReplicas = { facts.acknowledged }
        hooks.beginSnapshot = { facts.wantsSnapshot = true }
        hooks.lastSnapshot = { facts.lastSnapshot }
        hooks.replicas = { facts.replicas }
        hooks.forget = { facts.scheduleReplicaRemovalOrReturnError(replicaHash: $0) }
        hooks.published = { published.messages.append(($0, $1)) }
        return hooks
    }

    /// Recounts the peers that have all of this replica's changes, which is the number that WAIT returns. Called after a peer has
    /// reported its progress.
    mutating func updateAcknowledgingReplicaCount() {
        facts.acknowledged = gossip.countPeersWithOwnChanges(
            through: store.version[store.replica], store: store)
    }

    mutating func refreshStatistics() {
        facts.seen = store.seen
        facts.names = store.replicas.names
        facts.peers = gossip.peerIDs.count
        facts.store = store.statistics
        facts.gossip = gossip.statistics
        facts.log = log.status
        if background.job == nil {
            server.replicationBytes = store.footprint
            server.queuedBytes = store.log.approximateMemorySize + store.early.byteCount + log.unwrittenBytes
        }
        updateClockSkewReport()
    }
}

extension ReplicaStatistics {
    fileprivate var crdtFields: [(String, String)] {
        [
            ("crdt_replica", replica),
            ("crdt_peers", String(peers)),
            (
                "crdt_version",
                zip(names, seen).filter { $0.1 > 0 }.map { "\($0):\($1)" }.sorted().joined(separator: ",")
            ),
            ("crdt_commits", String(store.commits)),
            ("crdt_joins", String(store.joins)),
            ("crdt_duplicates", String(store.duplicates)),
            ("crdt_waited", String(store.waited)),
            ("crdt_refused", String(refusals)),
            ("crdt_refused_by", refusedBy.joined(separator: ",")),
            ("crdt_clocks_ahead", clocksAhead.map { "\($0.0):\($0.1)" }.joined(separator: ",")),
            ("crdt_reconciliations", String(store.reconciliations)),
            ("crdt_messages_sent", String(gossip.messagesSent)),
            ("crdt_bytes_sent", String(gossip.bytesSent)),
            ("crdt_retransmissions", String(gossip.retransmissions)),
        ]
    }

}

extension StateLogStatus {
    func infoFields(fsync: String) -> [(String, String)] {
        [
            ("storage_fsync", fsync),
            ("storage_records", String(last)),
            ("storage_durable", String(durable)),
            ("storage_segments", String(segments)),
            ("storage_bytes", String(bytes)),
            ("storage_snapshot_records", String(snapshotSequence)),
            ("storage_snapshot_bytes", String(snapshotBytes)),
            ("storage_syncs", String(syncs)),
            ("storage_unwritten_bytes", String(unwrittenBytes)),
            ("storage_full", isFull ? "1" : "0"),
        ]
    }
}

extension StateLogConfiguration.FsyncPolicy {
    var name: String {
        switch self {
        case .always: "always"
        case .interval: "interval"
        case .none: "none"
        }
    }

    /// The closest value of Redis's `appendfsync`.
    var redisName: ByteString {
        switch self {
        case .always: "always"
        case .interval: "everysec"
        case .none: "no"
        }
    }
}
