// The replicated state for `consistency: eventual`, a delta-based CRDT.
//
// Theory of operation
//
//   Every replica numbers its own changes, and every other replica joins them in that order, after their dependencies. So one
//   version vector describes what a replica has seen of the whole keyspace, and a change that the vector covers but no cell holds
//   has been removed. There are no tombstones.
//
//   `commitMutations` creates a delta from the changes of local commands. `mergeDelta` applies another replica's delta,
//   immediately or when its dependencies have arrived, and returns the mutations that bring the keyspace up to date. Two stores
//   with equal version vectors normally show the same data, and have equal state hashes.
//
//   For each replica the store also tracks its causal context: the changes that it is known to have seen, and that its later
//   removals have therefore observed. The minimum of all contexts is causally stable, so fully removed (hollow) sums and the
//   expiries of deleted keys below it can be discarded.
//
//   No code here iterates over a dictionary if the order could be observable, because hash seeds differ by process.

import Primitives

package struct ReplicatedStore: Sendable {
    /// The entries by key. A copy of the store, such as a snapshot, shares all pages except those that change afterwards.
    var entries: HashTable<CRDTKeyEntry>
    /// The estimated memory footprint of the entries that aren't plain strings, in bytes.
    var entryBytes = 0
    var replicas = ReplicaIndexTable()
    /// The highest counter seen from each replica, by replica index. Index 0 is this replica.
    var seen: [UInt64] = [0]
    /// Each replica's causal context (the counters that it is known to have seen), by replica index.
    var contexts: [[UInt64]] = [[]]
    package var clock = HybridLogicalClock()
    package internal(set) var log = DeltaRetransmissionLog()
    var early = PendingDeltaBuffer()
    var unsettled = GarbageCollectionQueue()
    /// The indices of the replicas from which this store has seen new changes since it last wrote a delta of its own. After a
    /// restore from disk, all changes count as new.
    var advancedReplicas: [Int] = []
    /// The keys that have expired here, but that another replica is expected to delete. This replica stops waiting at `due`. The
    /// keys are in the order in which they were added.
    var hidden: [(due: WallTime, key: ByteString)] = []
    /// Each replica's lifecycle, by replica index.
    var standings: [ReplicaLifecycle] = [.live]
    /// `closings[peer][departed]` is the highest change counter that the live replica `peer` last reported seeing from a replica
    /// that it considers to have left, or from which this store has no changes. Both keys are replica indices.
    var closings: [Int: [Int: UInt64]] = [:]
    var absences = AbsentReplicas()
    /// The maximum number of log bytes that are retained only for absent replicas.
    package var absentLogBytesMaximum = Limits.absentLogBytesMaximum
    /// A seal records the agreed last change of a departed replica. `lastSeal` is the time of the latest seal that this store has
    /// seen. `horizon` is the time of the latest seal of a replica that has since been forgotten under all its IDs.
    package internal(set) var lastSeal = HybridTimestamp(raw: 0)
    package internal(set) var horizon = HybridTimestamp(raw: 0)
    /// For each known replica, the highest restart counter among its old IDs that this store has forgotten. Keyed by the
    /// replica's hash.
    var forgotten: [UInt64: UInt32] = [:]
    /// The hashes of permanently removed replicas. A hash is kept as long as this store knows any ID that the replica has used.
    var removed: Set<UInt64> = []
    /// Determines when to scan the store for departed replicas whose IDs can be dropped. A scan starts once this many more
    /// replicas are retired (removed from version vectors) than remained after the last scan.
    var retiredMaximum = Limits.retiredReplicasKept
    /// The number of retired (departed) replicas whose IDs the last scan of the store couldn't drop, because they were still needed.
    var retiredInUse = 0
    /// The time of this replica's first change, even if it has restarted under a new ID since; zero if it has made no change.
    /// Values from `mesh state import --anew` don't count as changes here.
    package internal(set) var birth = HybridTimestamp(raw: 0)
    package internal(set) var statistics = Statistics()
    /// Mutations that correct the keyspace after a commit: for a floating-point sum that rounds differently here, or a sum that
    /// overflowed 64 bits.
    package var corrections: [Mutation] = []
    /// The encoding of this replica's most recent delta.
    package internal(set) var committed: [UInt8] = []
    /// The delta being built for the next commit. Up to a megabyte of string values is added to it early; see
    /// `stageLeadingSetStringMutations`.
    var open: DeltaBuilder?
    /// A reusable buffer for the string values of the next `DeltaBuilder`.
    var room = CompactWriter()
    /// The encoded deltas that this store has merged, or has written itself while merging a whole state, in order. They wait here
    /// until they are taken for the log on disk.
    package var joined: [[UInt8]] = []
    /// The changes that this replica still has to write to resolve conflicts between remote and local changes, by key; see
    /// `ConflictFollowUp`.
    var amendments: [ByteString: ConflictFollowUp] = [:]
    /// Whether any list may contain elements that the command `mesh state import --anew` wrote for this replica.
    /// `HybridTimestamp.isReimported` identifies them.
    var hasReimportedLists = false
    /// Whether the store is being restored from a snapshot and the durable log that follows it. Until `finishRestoring` is
    /// called, `mergeDelta` then also applies deltas with this replica's own ID.
    var isRestoring = false
    @TestOnlyDefect package var mutant: InjectedDefect

    /// Deliberate defects that the tests must detect.
    package enum InjectedDefect: PlantedDefectKind {
        case none
        /// A delta is joined without waiting for its dependencies.
        case ignoresDependencies
        /// A removal also deletes changes that it hasn't seen.
        case removesUnseen
        /// When merging another replica's whole state, the store adopts the received version vector before it merges the received
        /// contents.
        case advancesEarly
        /// The store merges a delta again although it has already merged that delta.
        case joinsTwice
        /// The store declares a departed replica's last change without checking whether other replicas have later changes from it.
        case sealsAlone
        /// The store removes a departed replica from its version vector before the other replicas have seen the agreement on its
        /// last change.
        case retiresEarly
        /// After dropping a departed replica's ID, the store treats that replica's old changes as new.
        case recallsForgotten
        /// The store doesn't write the extra changes that resolve a conflict between remote and local changes; see `ConflictFollowUp`.
        case neverAmends
    }

    package struct Statistics: Sendable {
        package var commits: UInt64 = 0
        package var joins: UInt64 = 0
        package var duplicates: UInt64 = 0
        package var waited: UInt64 = 0
        package var refused: UInt64 = 0
        package var reconciliations: UInt64 = 0
    }

    /// - Parameters:
    ///   - replica: this replica's id. After a restart, new changes must use a new id; see `ReplicaID.epoch`.
    ///   - hash: the hash function for keys, seeded with a secret that clients don't know.
    init(replica: ReplicaID, hash: SeededHash) {
        entries = HashTable(hash: hash)
        _ = replicas.intern(replica)
    }

    package var replica: ReplicaID { replicas.names[0] }

    /// The version vector of the changes that this store has seen.
    package var version: VersionVector {
        var vector = VersionVector()
        for (index, counter) in seen.enumerated() where counter > 0 && !standings[index].isRetired {
            vector[replicas.names[index]] = counter
        }
        return vector
    }

    package var keyCount: Int { entries.count }

    /// Returns a replica's index, registering the replica if it is new. Returns nil if the table is full.
    mutating func registerReplica(_ replica: ReplicaID) -> Int? {
        if let position = replicas.position(of: replica) { return position }
        guard let position = replicas.intern(replica) else { return nil }
        while seen.count <= position {
            seen.append(0)
            contexts.append([])
            standings.append(.free)
        }
        standings[position] = .live
        return position
    }
}

extension ReplicatedStore {
    /// Applies an operation whose dependencies have all been applied.
    ///
    /// - Parameter mutations: receives the mutations that the keyspace must apply.
    mutating func apply(_ change: StampedCRDTOperation, _ mutations: inout [Mutation]) {
        switch change.operation.action {
        case .deleteAll: return applyDeleteAll(change, &mutations)
        case .seal(let dot): return applyReplicaSeal(lastChange: dot, sealingChange: change)
        case .begin: return
        default: break
        }
        guard change.producesMutations else { return applyToKey(change, &mutations) }
        let meeting = captureKeyState(before: change)
        applyToKey(change, &mutations)
        recordAmendmentIfConflicting(change, meeting)
    }

    private mutating func applyToKey(_ change: StampedCRDTOperation, _ mutations: inout [Mutation]) {
        let key = change.operation.key
        guard let index = entries.index(of: key) else {
            var entry = CRDTKeyEntry()
            entry.modifyContents { $0.apply(change, &mutations) }
            if !entry.isEmpty { entries.insert(key, entry) }
            if !entry.isEmpty { entryBytes += entry.footprint }
            trackForGarbageCollection(entry, key)
            return
        }
        if modifyEntry(at: index, { $0.apply(change, &mutations) }) {
            trackForGarbageCollection(entries[index].value, key)
        }
    }

    /// Modifies an entry's contents. Returns false if the entry became empty, in which case it is removed.
    @discardableResult
    mutating func modifyEntry(at index: Int, _ body: (inout CRDTKeyEntry.Contents) -> Void) -> Bool {
        entryBytes -= entries[index].value.footprint
        entries[index].value.modifyContents(body)
        guard !entries[index].value.isEmpty else {
            entries.remove(at: index)
            return false
        }
        entryBytes += entries[index].value.footprint
        return true
    }

    /// Queues the key for garbage collection if its entry holds data that clients can't see, such as removed increments.
    private mutating func trackForGarbageCollection(_ entry: CRDTKeyEntry, _ key: ByteString) {
        guard !entry.isPlain, entry.contents.hasInvisibleData else { return }
        unsettled.insert(key)
    }

    private mutating func applyDeleteAll(_ change: StampedCRDTOperation, _ mutations: inout [Mutation]) {
        var one = CRDTOperation(key: change.operation.key, action: .delete([]))
        var fine: [Mutation] = []
        // Remove simple string entries directly. Iterate backwards, because a removal may move the entries after it, and those
        // must already have been visited.
        for index in (0..<entries.count).reversed() where amendments.isEmpty {
            guard let dot = entries[index].value.plainRegister?.dot, change.context.covers(dot) else {
                continue
            }
            if change.producesMutations { fine.append(.delete(entries[index].key)) }
            entries.remove(at: index)
        }
        for key in entries.keys.sorted() {
            one.key = key
            apply(
                StampedCRDTOperation(
                    operation: one, dot: change.dot, time: change.time, context: change.context,
                    replicas: change.replicas), &fine)
        }
        guard change.producesMutations else { return }
        let isAllGone = !entries.entries.contains { $0.value.kind != nil && !$0.value.isExpiredLocally }
        mutations += isAllGone && !fine.isEmpty ? [.deleteAll] : fine
    }
}

/// The keys to garbage-collect, because they hold data that clients can't see. New keys join the `open` batch. When that batch is
/// closed, `bound` records which changes this replica has seen. The batch is collected once every replica has seen those changes.
struct GarbageCollectionQueue: Sendable {
    private(set) var open: Set<ByteString> = []
    /// The keys that can't be garbage-collected until the unreachable replicas return or leave.
    private(set) var kept: Set<ByteString> = []
    private(set) var closed: [ByteString] = []
    private(set) var bound: [UInt64] = []

    mutating func insert(_ key: ByteString) { open.insert(key) }

    mutating func deferCollection(_ key: ByteString) { kept.insert(key) }

    /// Queues the keys in `kept` for garbage collection again. Called once all unreachable replicas have returned or have left.
    mutating func resumeDeferredCollection() {
        guard !kept.isEmpty else { return }
        open.formUnion(kept)
        kept = []
    }

    var isEmpty: Bool { open.isEmpty && closed.isEmpty && kept.isEmpty }

    mutating func closeOpenGeneration(seenCounters seen: [UInt64]) {
        guard closed.isEmpty else { return }
        closed = open.sorted()
        open = []
        bound = seen
    }

    /// Clears a replica index that is about to be reused.
    mutating func resetSeenCounter(forReplicaIndex index: Int) { if index < bound.count { bound[index] = 0 } }

    mutating func takeClosedGeneration() -> [ByteString] {
        defer { closed = [] }
        return closed
    }
}
