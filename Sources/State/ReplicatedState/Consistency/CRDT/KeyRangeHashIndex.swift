// Finds the keys in which two replicas differ, by comparing hashes of key ranges.
//
// Theory of operation
//
//   Keys are ordered by their hash, so that ranges of equal width hold about the same number of keys. The hash of a range is the
//   sum of its keys' hashes, so it can be computed from prefix sums. The lagging replica sends its own hashes, starting with the
//   whole range. A range that differs is split into 16, or selected for transfer if it is small. All other ranges are equal, so
//   the lagging replica already has them in the copy of its state that it hashed. It ends up with the peer's whole state, and
//   merges that state as if all of it had been sent. Changes that arrive in the meantime are merged as usual.
//
//   (Range-based set reconciliation: Meyer, 2022, arXiv 2212.13567.)

import Primitives

/// The keys whose hash begins with the `depth` hexadecimal digits of `prefix`.
struct KeyHashRange: Hashable, Comparable, Sendable {
    static let depthMaximum: UInt8 = 16

    var depth: UInt8
    var prefix: UInt64

    static let whole = KeyHashRange(depth: 0, prefix: 0)

    private var shift: UInt64 { UInt64(16 - min(depth, 16)) * 4 }

    var first: UInt64 { depth == 0 ? 0 : prefix << shift }
    var last: UInt64 { depth == 0 ? .max : first | ((1 << shift) &- 1) }

    var subranges: [KeyHashRange] {
        (0..<16).map { KeyHashRange(depth: depth + 1, prefix: prefix << 4 | $0) }
    }

    static func < (left: KeyHashRange, right: KeyHashRange) -> Bool {
        left.first != right.first ? left.first < right.first : left.depth < right.depth
    }

    static func hash(of key: ByteString) -> UInt64 {
        var hash = StableHash()
        hash.combine(key)
        return hash.value
    }
}

/// A copy of a store, indexed so that the hash of any key range can be computed quickly.
struct KeyRangeHashIndex: Sendable {
    /// If a differing key range has at most this many keys, the keys are transferred, and the range isn't split further.
    static let takenMaximum = 8

    @Boxed private(set) var store: ReplicatedStore
    private let keys: [(hash: UInt64, key: ByteString)]
    /// `sums[n]` is the sum of the hashes of the first n keys.
    private let sums: [UInt64]

    init(_ store: ReplicatedStore) {
        self.store = store
        var keys = store.entries.keys.map { (hash: KeyHashRange.hash(of: $0), key: $0) }
        keys.sort { $0.hash != $1.hash ? $0.hash < $1.hash : $0.key < $1.key }
        var sums: [UInt64] = [0]
        sums.reserveCapacity(keys.count + 1)
        var sum: UInt64 = 0
        for (_, key) in keys {
            if let entry = store.entries[key] {
                sum &+= store.entryHash(of: entry, key: key, includingInvisible: true)
            }
            sums.append(sum)
        }
        self.keys = keys
        self.sums = sums
    }

    private func keyIndices(in range: KeyHashRange) -> Range<Int> {
        let start = firstKeyIndex(withHashAtLeast: range.first)
        return start..<(range.last == .max ? keys.count : firstKeyIndex(withHashAtLeast: range.last &+ 1))
    }

    /// Returns the index of the first key whose hash is at least `hash`.
    private func firstKeyIndex(withHashAtLeast hash: UInt64) -> Int {
        var low = 0
        var high = keys.count
        while low < high {
            let middle = (low + high) / 2
            if keys[middle].hash < hash { low = middle + 1 } else { high = middle }
        }
        return low
    }

    func keyCount(in range: KeyHashRange) -> Int { keyIndices(in: range).count }

    func hash(of range: KeyHashRange) -> UInt64 {
        let positions = keyIndices(in: range)
        return sums[positions.upperBound] &- sums[positions.lowerBound]
    }

    func keys(in range: KeyHashRange) -> [ByteString] { keyIndices(in: range).map { keys[$0].key } }

    func reply(to question: RangeHashQuery) -> RangeHashReply {
        guard let hash = question.hash else { return .taken }
        let positions = keyIndices(in: question.range)
        if sums[positions.upperBound] &- sums[positions.lowerBound] == hash { return .equal }
        return positions.count <= KeyRangeHashIndex.takenMaximum
            || question.range.depth >= KeyHashRange.depthMaximum
            ? .taken : .split
    }
}

struct RangeHashQuery: Hashable, Sendable {
    var range: KeyHashRange
    /// The sender's hash of the range, or nil to request the whole range without comparing it.
    var hash: UInt64?
}

enum RangeHashReply: UInt8, Hashable, Sendable {
    case equal = 0
    case split, taken
}

/// The progress of a replica that has fallen behind, while it finds the key ranges in which it differs from a peer.
struct KeyRangeComparison: Sendable {
    /// The maximum number of key ranges that one message asks the peer to compare.
    static let questionsMaximum = 3_000

    let own: KeyRangeHashIndex
    private(set) var round: UInt64 = 0
    private(set) var asked: [RangeHashQuery] = []
    private var waiting: [KeyHashRange] = [.whole]
    private(set) var taken: [KeyHashRange] = []

    init(_ own: KeyRangeHashIndex) {
        self.own = own
        prepareNextRangeQueries()
    }

    /// Whether the peer has answered every query about a key range's hash.
    var isFinished: Bool { asked.isEmpty }

    private mutating func prepareNextRangeQueries() {
        let isTooFine = taken.count + waiting.count > Limits.reconciledRangesMaximum
        asked = waiting.prefix(KeyRangeComparison.questionsMaximum).map { range in
            let isAllWanted = isTooFine || own.keyCount(in: range) == 0
            return RangeHashQuery(range: range, hash: isAllWanted ? nil : own.hash(of: range))
        }
        waiting.removeFirst(asked.count)
        round += 1
    }

    /// Processes the peer's replies about the compared key ranges, and prepares the next round of queries. Returns false if the
    /// replies are invalid for the current round.
    mutating func applyRangeHashReplies(_ answers: [RangeHashReply], round: UInt64) -> Bool {
        guard round == self.round, answers.count == asked.count, !isFinished else { return false }
        for (question, answer) in zip(asked, answers) {
            switch answer {
            case .equal: break
            case .taken: taken.append(question.range)
            case .split:
                // Reject a reply that splits a key range which is already as narrow as possible.
                guard question.range.depth < KeyHashRange.depthMaximum else { return false }
                waiting += question.range.subranges
            }
        }
        prepareNextRangeQueries()
        return true
    }

    /// Returns the keys that the peer needn't send, because this replica already has identical data for them.
    func keysIdenticalAtPeer() -> KeysIdenticalAtPeer {
        KeysIdenticalAtPeer(own: own.store, taken: taken.sorted())
    }
}

struct KeysIdenticalAtPeer: Sendable {
    @Boxed private(set) var own: ReplicatedStore
    /// The key ranges whose contents the peer sends to this replica. The ranges are sorted and don't overlap.
    let taken: [KeyHashRange]

    func localEntryIfIdenticalAtPeer(forKey key: ByteString) -> CRDTKeyEntry? {
        guard let entry = own.entries[key], !isInRangeSentByPeer(key) else { return nil }
        return entry
    }

    private func isInRangeSentByPeer(_ key: ByteString) -> Bool {
        let hash = KeyHashRange.hash(of: key)
        var low = 0
        var high = taken.count
        while low < high {
            let middle = (low + high) / 2
            if taken[middle].first <= hash { low = middle + 1 } else { high = middle }
        }
        return low > 0 && taken[low - 1].last >= hash
    }
}
