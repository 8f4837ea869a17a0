// The types that identify replicas and their changes, and the version vectors that track which changes were seen.

import Primitives

/// Identifies a replica until its next start. The ID consists of a hash of the replica's random name, which is stored in its data
/// directory, and a restart counter (`epoch`). The restart counter increases at every start, because the replica may have lost
/// the number of its latest change.
package struct ReplicaID: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let hash: UInt64
    package let epoch: UInt32

    package init(hash: UInt64, epoch: UInt32) {
        self.hash = hash
        self.epoch = epoch
    }

    /// Creates a replica's ID from a 64-bit hash of `bytes`. The bytes must identify the replica permanently, across restarts.
    package init(naming bytes: [UInt8], epoch: UInt32) {
        var hash = StableHash()
        hash.combine(bytes)
        self.init(hash: hash.value, epoch: epoch)
    }

    package static func < (left: ReplicaID, right: ReplicaID) -> Bool {
        left.hash != right.hash ? left.hash < right.hash : left.epoch < right.epoch
    }

    /// Returns whether `other` is the same replica with a higher restart counter, as after a restart.
    func isEarlierEpoch(of other: ReplicaID) -> Bool { hash == other.hash && epoch < other.epoch }

    package var description: String {
        var digits = String(hash, radix: 16)
        while digits.count < 16 { digits = "0" + digits }
        return "\(digits).\(epoch)"
    }

    func encode(into out: inout CompactWriter) {
        out.writeFixedUInt64(hash)
        out.writeVarint(UInt64(epoch))
    }

    /// Encodes the ID with an additional flag bit.
    func encode(into out: inout CompactWriter, flagBit isMarked: Bool) {
        out.writeFixedUInt64(hash)
        out.writeVarint(UInt64(epoch) << 1 | (isMarked ? 1 : 0))
    }

    static func decodeWithFlagBit(from reader: inout CompactReader) throws(CompactDecodingError) -> (
        ReplicaID, Bool
    ) {
        let hash = try reader.readFixedUInt64()
        let rest = try reader.readVarint()
        guard let epoch = UInt32(exactly: rest >> 1) else { throw .tooLarge(what: "epoch", count: rest) }
        return (ReplicaID(hash: hash, epoch: epoch), rest & 1 == 1)
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        let hash = try reader.readFixedUInt64()
        let epoch = try reader.readVarint()
        guard let epoch = UInt32(exactly: epoch) else { throw .tooLarge(what: "epoch", count: epoch) }
        self.init(hash: hash, epoch: epoch)
    }
}

/// Identifies a change by its replica and that replica's counter, which starts at 1.
package struct Dot: Hashable, Comparable, Sendable {
    package let replica: ReplicaID
    package let counter: UInt64

    package init(_ replica: ReplicaID, _ counter: UInt64) {
        self.replica = replica
        self.counter = counter
    }

    package static func < (left: Dot, right: Dot) -> Bool {
        left.replica != right.replica ? left.replica < right.replica : left.counter < right.counter
    }
}

/// Maps each replica to the highest counter up to which all its changes have been seen. Entries are sorted, and none is zero.
package struct VersionVector: Hashable, Sendable {
    package struct Entry: Hashable, Sendable {
        package let replica: ReplicaID
        package var counter: UInt64
    }

    package private(set) var entries: [Entry]

    package init() { entries = [] }

    package subscript(replica: ReplicaID) -> UInt64 {
        get {
            let index = insertionIndex(for: replica)
            return index < entries.count && entries[index].replica == replica ? entries[index].counter : 0
        }
        set {
            let index = insertionIndex(for: replica)
            if index < entries.count, entries[index].replica == replica {
                if newValue == 0 { entries.remove(at: index) } else { entries[index].counter = newValue }
            } else if newValue > 0 {
                entries.insert(Entry(replica: replica, counter: newValue), at: index)
            }
        }
    }

    package func covers(_ dot: Dot) -> Bool { self[dot.replica] >= dot.counter }

    package func covers(_ other: VersionVector) -> Bool {
        other.entries.allSatisfy { self[$0.replica] >= $0.counter }
    }

    package mutating func merge(_ other: VersionVector) {
        for entry in other.entries where self[entry.replica] < entry.counter {
            self[entry.replica] = entry.counter
        }
    }

    private func insertionIndex(for replica: ReplicaID) -> Int {
        var low = 0
        var high = entries.count
        while low < high {
            let middle = (low + high) / 2
            if entries[middle].replica < replica { low = middle + 1 } else { high = middle }
        }
        return low
    }

    func encode(into out: inout CompactWriter) {
        out.writeVarint(UInt64(entries.count))
        for entry in entries {
            entry.replica.encode(into: &out)
            out.writeVarint(entry.counter)
        }
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        let count = try reader.readItemCount(of: "entries of a version vector", minimumItemSize: 10)
        guard count <= Limits.storeReplicasMaximum else {
            throw .tooLarge(what: "entries of a version vector", count: UInt64(count))
        }
        entries = []
        for _ in 0..<count {
            let start = reader.offset
            let replica = try ReplicaID(from: &reader)
            let counter = try reader.readVarint()
            guard counter > 0, entries.last.map({ $0.replica < replica }) ?? true else {
                throw .notCanonical(at: start)
            }
            guard counter <= CompactChangeID.counterMaximum else {
                throw .tooLarge(what: "counter", count: counter)
            }
            entries.append(Entry(replica: replica, counter: counter))
        }
    }
}

/// A compact change ID (dot) that is valid within one store. The top 16 bits are the replica's index in the store's table, and
/// the rest is the counter. Zero means no dot.
struct CompactChangeID: Hashable, Comparable, Sendable {
    static let counterMaximum: UInt64 = 1 << 48 - 1
    static let none = CompactChangeID(raw: 0)

    let raw: UInt64

    private init(raw: UInt64) { self.raw = raw }

    init(_ replica: Int, _ counter: UInt64) {
        raw = UInt64(truncatingIfNeeded: replica) << 48 | counter & CompactChangeID.counterMaximum
    }

    var replica: Int { Int(truncatingIfNeeded: raw >> 48) }
    var counter: UInt64 { raw & CompactChangeID.counterMaximum }

    static func < (left: CompactChangeID, right: CompactChangeID) -> Bool { left.raw < right.raw }
}

/// A hash that is the same in every process and on every machine. It doesn't resist deliberate collisions, because the replicas
/// of a group trust each other.
struct StableHash {
    private var state: UInt64 = 0x9E37_79B9_7F4A_7C15

    mutating func combine(_ value: UInt64) {
        state = StableHash.mixBits(state ^ value) &+ 0x9E37_79B9_7F4A_7C15
    }

    mutating func combine(_ bytes: [UInt8]) { bytes.withUnsafeBytes { combine(buffer: $0) } }

    mutating func combine(_ text: ByteString) { text.withUnsafeBytes { combine(buffer: $0) } }

    private mutating func combine(buffer: UnsafeRawBufferPointer) {
        combine(UInt64(buffer.count))
        var offset = 0
        while offset + 8 <= buffer.count {
            combine(UInt64(littleEndian: buffer.loadUnaligned(fromByteOffset: offset, as: UInt64.self)))
            offset += 8
        }
        var tail: UInt64 = 0
        while offset < buffer.count {
            tail = tail << 8 | UInt64(buffer[offset])
            offset += 1
        }
        combine(tail)
    }

    var value: UInt64 { StableHash.mixBits(state) }

    private static func mixBits(_ value: UInt64) -> UInt64 {
        let product = value.multipliedFullWidth(by: 0xD6E8_FEB8_6659_FD93)
        return product.high ^ product.low ^ (value >> 32)
    }
}
