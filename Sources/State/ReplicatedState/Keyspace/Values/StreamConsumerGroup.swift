// A consumer group of a stream: which entries are still to be delivered, and which are pending at which consumer.
//
// Theory of operation
//
//   An entry is due (still to be delivered) if it comes after the group's start position and has no record of a delivery. With a
//   single writer (`strong`), a delivery simply advances the start position. Under `eventual` consistency, another replica's
//   entry may arrive with a lower ID than entries that were delivered long ago. So the start position stays fixed, and each entry
//   gets its own records: `delivery` while the entry is pending, and `done` from its acknowledgement until its deletion. The
//   resulting rules are:
//
//   - An entry that arrives late has no record, and so is due.
//   - `done` overrides a `delivery` that another replica wrote concurrently, so acknowledgements accumulate.
//   - If two XGROUP CREATE or SETID commands leave two start positions, the lower applies. A group without a start position
//     doesn't exist, even if other records remain.
//   - Records carry the entry's fingerprint (content hash). If a merge replaces an acknowledged entry with another of the same
//     ID, the new entry is due.

/// A stream's consumer group. Its records are changed only through `StreamObject.apply`.
final class StreamConsumerGroup {
    struct ReadPosition {
        var id: EntryID
        /// The number of entries added to the stream up to `id`, or `unknown`.
        var read: Int64

        static let unknown: Int64 = -1
    }

    struct Delivery {
        var consumer: ByteString
        /// The time of the last delivery, in milliseconds since 1970.
        var time: Int64
        var count: Int64
        /// The content hash of the delivered entry (`Entry.fingerprint`). If the hash is 0, the consumer group's start position
        /// alone determines whether the entry is still to be delivered.
        var fingerprint: UInt64
    }

    struct Consumer {
        /// When the consumer was last active, or nil if it has no record and is known only from its pending entries.
        fileprivate(set) var seen: Int64?
        fileprivate(set) var pending = SortedEntryIDSet()
    }

    let name: ByteString
    /// The group's start positions, lowest first. Concurrent commands on different replicas can leave several.
    private(set) var starts: [ReadPosition] = []
    private(set) var progress: ReadPosition?
    private(set) var consumers: [ByteString: Consumer] = [:]
    private(set) var deliveries: [EntryID: Delivery] = [:]
    private(set) var done: [EntryID: UInt64] = [:]
    /// The IDs of the entries that are delivered but not yet acknowledged.
    private(set) var pending = SortedEntryIDSet()
    private var consumerBytes = 0

    /// `searchFrom` and `highestRecorded` bound the search for undelivered entries. That search can skip all entries below
    /// `searchFrom`. No entry above `highestRecorded` has a delivery or acknowledgement record.
    var searchFrom = EntryID.least
    private(set) var highestRecorded = EntryID.least

    init(name: ByteString) { self.name = name }

    init(copying other: StreamConsumerGroup) {
        name = other.name
        starts = other.starts
        progress = other.progress
        consumers = other.consumers
        deliveries = other.deliveries
        done = other.done
        pending = other.pending
        consumerBytes = other.consumerBytes
        highestRecorded = other.highestRecorded
    }

    var exists: Bool { !starts.isEmpty }
    var isEmpty: Bool {
        starts.isEmpty && progress == nil && consumers.isEmpty && deliveries.isEmpty && done.isEmpty
    }
    var start: EntryID { starts.first?.id ?? .greatest }

    /// The last-delivered position, as XINFO reports it.
    var position: ReadPosition {
        if let progress, progress.id > start { return progress }
        return starts.first ?? ReadPosition(id: .greatest, read: ReadPosition.unknown)
    }

    var footprint: Int {
        256 + consumerBytes + deliveries.count * (240 + name.count) + done.count * (48 + name.count)
    }

    func needsDelivery(_ entry: StreamObject.Entry) -> Bool {
        guard entry.id > start else { return false }
        let delivered = deliveries[entry.id]?.fingerprint ?? 0
        let finished = done[entry.id] ?? 0
        guard delivered != 0 || finished != 0 else { return true }
        let fingerprint = entry.fingerprint
        return delivered != fingerprint && finished != fingerprint
    }

    /// Returns the delivery record of an entry, or nil if the entry isn't pending.
    func delivery(of id: EntryID) -> Delivery? {
        guard let delivery = deliveries[id], done[id] != delivery.fingerprint else { return nil }
        return delivery
    }

    var sortedConsumers: [(name: ByteString, consumer: Consumer)] {
        consumers.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Returns the consumer group's whole state as a list of updates. If `removing` is true, returns the updates that delete that
    /// state instead.
    func allRecords(asRemovals removing: Bool = false) -> [ConsumerGroupRecord] {
        var all: [ConsumerGroupRecord] = starts.map { .start($0.id, read: removing ? nil : $0.read) }
        if let progress { all.append(.progress(removing ? nil : progress)) }
        for (name, consumer) in sortedConsumers where consumer.seen != nil {
            all.append(.consumer(name, seen: removing ? nil : consumer.seen))
        }
        for id in deliveries.keys.sorted() { all.append(.delivery(id, removing ? nil : deliveries[id])) }
        for id in done.keys.sorted() { all.append(.done(id, fingerprint: removing ? nil : done[id])) }
        return all
    }

    // MARK: Applying records

    func apply(_ record: ConsumerGroupRecord) {
        switch record {
        case .start(let id, let read):
            if id < start { searchFrom = .least }
            starts.removeAll { $0.id == id }
            guard let read else { return }
            starts.insert(ReadPosition(id: id, read: read), at: starts.count { $0.id < id })
        case .progress(let position): progress = position
        case .consumer(let name, let seen): updateConsumer(name) { $0.seen = seen }
        case .delivery(let id, let delivery): updatePendingLists(forEntry: id) { deliveries[id] = delivery }
        case .done(let id, let fingerprint): updatePendingLists(forEntry: id) { done[id] = fingerprint }
        }
    }

    /// Runs `body`, which changes the delivery or acknowledgement of entry `id`. Then updates the group's and the consumers'
    /// lists of pending entries to match.
    private func updatePendingLists(forEntry id: EntryID, around body: () -> Void) {
        let before = delivery(of: id)?.consumer
        body()
        highestRecorded = max(highestRecorded, id)
        let after = delivery(of: id)?.consumer
        guard before != after else { return }
        if let before { updateConsumer(before) { $0.pending.remove(id) } } else { pending.insert(id) }
        if let after { updateConsumer(after) { $0.pending.insert(id) } } else { pending.remove(id) }
    }

    private func updateConsumer(_ name: ByteString, _ body: (inout Consumer) -> Void) {
        let count = consumers.count
        // Remove the consumer from the dictionary first, to avoid a copy-on-write copy of its pending list.
        var consumer = consumers.removeValue(forKey: name) ?? Consumer()
        body(&consumer)
        if consumer.seen != nil || consumer.pending.count > 0 { consumers[name] = consumer }
        consumerBytes += (consumers.count - count) * (name.count + self.name.count + 200)
    }
}

/// A sorted set of stream entry IDs.
struct SortedEntryIDSet {
    private var tree = ScoreTree()

    var count: Int { tree.count }

    subscript(index: Int) -> EntryID { EntryID(tree[index].member) ?? .least }

    /// Returns the indices of the IDs from `start` through `end`.
    func positions(from start: EntryID, through end: EntryID = .greatest) -> Range<Int> {
        let first = position(of: start)
        return first..<max(end.next.map(position) ?? count, first)
    }

    private func position(of id: EntryID) -> Int { tree.rank(of: id.bytes, score: Double(id.milliseconds)) }

    fileprivate mutating func insert(_ id: EntryID) { tree.insert(id.bytes, score: Double(id.milliseconds)) }
    fileprivate mutating func remove(_ id: EntryID) { tree.remove(id.bytes, score: Double(id.milliseconds)) }
}

// MARK: - Queries that combine a stream's entries and a group

extension StreamObject {
    /// Returns the indices of the first `most` entries that the group has yet to deliver.
    func undeliveredIndices(for group: StreamConsumerGroup, atMost most: Int) -> [Int] {
        guard let behind = group.start.next else { return [] }
        var found: [Int] = []
        var position = position(of: max(behind, group.searchFrom))
        while position < count, found.count < most {
            if found.isEmpty { group.searchFrom = self[position].id }
            if group.needsDelivery(self[position]) { found.append(position) }
            position += 1
        }
        return found
    }

    /// Returns the number of entries that the group has yet to deliver.
    func undeliveredCount(for group: StreamConsumerGroup) -> Int {
        guard let first = undeliveredIndices(for: group, atMost: 1).first else { return 0 }
        let unrecorded = max(group.highestRecorded.next.map(position) ?? count, first)
        return (first..<unrecorded).count { group.needsDelivery(self[$0]) } + count - unrecorded
    }

    /// Returns the number of entries added to the stream up to `id`, or `ReadPosition.unknown` if that can't be determined.
    func countOfEntriesEverAdded(through id: EntryID) -> Int64 {
        if totalAddedCount == 0 || id == last || count == 0 && id < last { return totalAddedCount }
        guard id < last, highestDeleted == .least || highestDeleted < self[0].id, id <= self[0].id else {
            return StreamConsumerGroup.ReadPosition.unknown
        }
        return removed &+ (id == self[0].id ? 1 : 0)
    }

    /// Returns whether XDEL may have left a gap at or after `id`.
    func mayHaveDeletedEntries(from id: EntryID) -> Bool {
        count > 0 && highestDeleted != .least && highestDeleted >= max(id, self[0].id)
    }

    /// Returns the number of entries that the group has yet to read, computed from the counters, or nil if it can't be determined.
    func lag(of group: StreamConsumerGroup) -> Int64? {
        guard totalAddedCount != 0 else { return 0 }
        let position = group.position
        let isCounted =
            position.read != StreamConsumerGroup.ReadPosition.unknown
            && !mayHaveDeletedEntries(from: position.id)
        let read = isCounted ? position.read : countOfEntriesEverAdded(through: position.id)
        return read == StreamConsumerGroup.ReadPosition.unknown ? nil : totalAddedCount &- read
    }
}
