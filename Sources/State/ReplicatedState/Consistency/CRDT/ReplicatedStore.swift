// The replicated state under `consistency: eventual`.
//
// Theory of operation
//
//   Every replica numbers its own changes, and every other joins them in that order and after what they
//   depend on. So one version vector says what a replica has seen, of the whole keyspace; a change that it
//   covers and that is in no cell has been removed. There are no tombstones.
//
//   `commit` makes a delta from the changes of local commands. `join` takes another replica's delta, at once or when its
//   dependencies have arrived, and returns the mutations that bring the keyspace up to date. Two stores whose vectors are equal
//   are equal, and so are their state hashes.
//
//   For each replica the store also keeps its context: the changes that it had seen when it last wrote, and that its removals
//   have therefore observed. The minimum of all contexts is causally stable, so hollow sums and the expiries of deleted keys
//   below it can be forgotten.
//
//   Nothing here iterates over a dictionary where the order could show: hash seeds differ by process.

import Primitives

package struct ReplicatedStore: Sendable {
    /// The entries by key. A copy of the store, as for a snapshot, shares all pages but those that change meanwhile.
    var entries: HashTable<Entry>
    /// The sum of their footprints.
    var entryBytes = 0
    var replicas = ReplicaTable()
    /// The highest counter seen from each replica, by replica index. Index 0 is this replica.
    var seen: [UInt64] = [0]
    /// The counters that each replica is known to have seen, by replica index.
    var contexts: [[UInt64]] = [[]]
    package var clock = HybridLogicalClock()
    package internal(set) var log = DeltaLog()
    var early = EarlyDeltas()
    var unsettled = Unsettled()
    /// Indices of the replicas whose counters have advanced since the last local delta.
    var advancedReplicas: [Int] = []
    /// Hidden keys, each with the time at which this replica stops waiting for another to delete it; in order of time.
    var hidden: [(due: WallTime, key: ByteString)] = []
    /// Each replica's lifecycle, by replica index.
    var standings: [ReplicaLifecycle] = [.live]
    /// The counters that each live replica last reported for the replicas that it has closed. Both keys are replica indices.
    var closings: [Int: [Int: UInt64]] = [:]
    var absences = Absences()
    /// The bytes of log that are kept for absent replicas.
    package var absentLogBytesMaximum = Limits.absentLogBytesMaximum
    /// The latest seal that is seen, and the latest whose replica is unknown now.
    package internal(set) var lastSeal = HybridTime(raw: 0)
    package internal(set) var horizon = HybridTime(raw: 0)
    /// The highest forgotten epoch of each known replica.
    var forgotten: [UInt64: UInt32] = [:]
    /// Replicas that won't come back in any epoch; as long as one of their names is known.
    var removed: Set<UInt64> = []
    /// A sweep for dots is worthwhile once the retired replicas exceed `retiredInUse` by this number.
    var retiredMaximum = Limits.retiredReplicasKept
    /// Retired replicas that had dots left.
    var retiredInUse = 0
    /// The time of this replica's first change, in any epoch; zero: there is none.
    package internal(set) var birth = HybridTime(raw: 0)
    package internal(set) var statistics = Statistics()
    /// Mutations that correct the keyspace after a commit: for a floating-point sum that rounds differently here, or a sum that
    /// overflowed 64 bits.
    package var corrections: [Mutation] = []
    /// The last delta of our own, encoded.
    package internal(set) var committed: [UInt8] = []
    /// The beginning of the next commit, up to a megabyte; see `absorb`.
    var open: Draft?
    /// A reusable buffer for the next draft's strings.
    var room = CompactWriter()
    /// Deltas of others that were joined, encoded, in order, until they are taken for the durable log.
    package var joined: [[UInt8]] = []
    /// Pending follow-up changes for keys on which remote and local changes conflicted; see `amend`.
    var amendments: [ByteString: Amendment] = [:]
    /// Lists may have reimported elements; see `HybridTime.isReimported`.
    var hasReimportedLists = false
    /// Until `restored`, this replica's own deltas are joined too, from the durable log.
    var isRestoring = false
    @PlantedDefect package var mutant: Mutant

    /// Deliberate defects that the tests must detect.
    package enum Mutant: DefectKind {
        case none
        /// A delta is joined without those that it depends on.
        case ignoresDependencies
        /// A removal takes away what it hasn't seen.
        case removesUnseen
        /// The vector of a reconciliation is taken over before its contents.
        case advancesEarly
        /// Duplicates are joined again.
        case joinsTwice
        /// A replica that left is sealed without asking who knows more of it.
        case sealsAlone
        /// A sealed replica is retired though others haven't seen the seal.
        case retiresEarly
        /// Changes of a replica that was forgotten are new ones.
        case recallsForgotten
        /// Conflicts cause no follow-up changes; see `amend`.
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
    ///   - replica: must never have been used since an unclean end; see `ReplicaID.epoch`.
    ///   - hash: keyed with a secret that clients don't know.
    init(replica: ReplicaID, hash: SeededHash) {
        entries = HashTable(hash: hash)
        _ = replicas.intern(replica)
    }

    package var replica: ReplicaID { replicas.names[0] }

    /// The changes that this store has seen.
    package var version: VersionVector {
        var vector = VersionVector()
        for (index, counter) in seen.enumerated() where counter > 0 && !standings[index].isRetired {
            vector[replicas.names[index]] = counter
        }
        return vector
    }

    package var keyCount: Int { entries.count }

    /// The index of a replica, whether it was known or not. Nil: there is no room for one more.
    mutating func intern(_ replica: ReplicaID) -> Int? {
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
    /// Applies an operation whose turn it is.
    ///
    /// - Parameter mutations: gets what the keyspace must be told.
    mutating func apply(_ change: Change, _ mutations: inout [Mutation]) {
        switch change.operation.action {
        case .deleteAll: return deleteAll(change, &mutations)
        case .seal(let dot): return applySeal(dot, change)
        case .begin: return
        default: break
        }
        guard change.reports else { return applyToKey(change, &mutations) }
        let meeting = meet(change)
        applyToKey(change, &mutations)
        noteAmendment(change, meeting)
    }

    private mutating func applyToKey(_ change: Change, _ mutations: inout [Mutation]) {
        let key = change.operation.key
        guard let index = entries.index(of: key) else {
            var entry = Entry()
            entry.change { $0.apply(change, &mutations) }
            if !entry.isEmpty { entries.insert(key, entry) }
            if !entry.isEmpty { entryBytes += entry.footprint }
            note(entry, key)
            return
        }
        if changeEntry(at: index, { $0.apply(change, &mutations) }) { note(entries[index].value, key) }
    }

    /// - Returns: false where nothing is left of the entry, which is then removed.
    @discardableResult
    mutating func changeEntry(at index: Int, _ body: (inout Entry.Contents) -> Void) -> Bool {
        entryBytes -= entries[index].value.footprint
        entries[index].value.change(body)
        guard !entries[index].value.isEmpty else {
            entries.remove(at: index)
            return false
        }
        entryBytes += entries[index].value.footprint
        return true
    }

    /// Remembers a key with metadata to collect once every replica has seen it.
    private mutating func note(_ entry: Entry, _ key: ByteString) {
        guard !entry.isPlain, entry.contents.isUnsettled else { return }
        unsettled.insert(key)
    }

    private mutating func deleteAll(_ change: Change, _ mutations: inout [Mutation]) {
        var one = Operation(key: change.operation.key, action: .delete([]))
        var fine: [Mutation] = []
        // Plain strings simply go; from the last on, so that no entry moves that is yet to be looked at.
        for index in (0..<entries.count).reversed() where amendments.isEmpty {
            guard let dot = entries[index].value.plain?.dot, change.context.covers(dot) else { continue }
            if change.reports { fine.append(.delete(entries[index].key)) }
            entries.remove(at: index)
        }
        for key in entries.keys.sorted() {
            one.key = key
            apply(
                Change(
                    operation: one, dot: change.dot, time: change.time, context: change.context,
                    replicas: change.replicas), &fine)
        }
        guard change.reports else { return }
        let isAllGone = !entries.entries.contains { $0.value.kind != nil && !$0.value.isHidden }
        mutations += isAllGone && !fine.isEmpty ? [.deleteAll] : fine
    }
}

/// Keys with invisible data, in two generations. The first is collected once every replica has seen the changes that this one had
/// seen when the generation was closed.
struct Unsettled: Sendable {
    private(set) var open: Set<ByteString> = []
    /// Keys that wait for replicas that are away.
    private(set) var kept: Set<ByteString> = []
    private(set) var closed: [ByteString] = []
    private(set) var bound: [UInt64] = []

    mutating func insert(_ key: ByteString) { open.insert(key) }

    mutating func keep(_ key: ByteString) { kept.insert(key) }

    /// Resumes collection once all absent replicas are back.
    mutating func reopen() {
        guard !kept.isEmpty else { return }
        open.formUnion(kept)
        kept = []
    }

    var isEmpty: Bool { open.isEmpty && closed.isEmpty && kept.isEmpty }

    mutating func close(_ seen: [UInt64]) {
        guard closed.isEmpty else { return }
        closed = open.sorted()
        open = []
        bound = seen
    }

    /// Clears a replica index that is about to be reused.
    mutating func forget(_ index: Int) { if index < bound.count { bound[index] = 0 } }

    mutating func takeClosed() -> [ByteString] {
        defer { closed = [] }
        return closed
    }
}
