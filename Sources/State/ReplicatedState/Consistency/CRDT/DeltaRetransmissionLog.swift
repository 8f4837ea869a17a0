import Primitives

/// A log of the encoded deltas that other replicas may still lack. The deltas of each origin replica are in order and without gaps.
///
/// The log's size is bounded. Above the bound, the oldest deltas of the origin with the most bytes are dropped. A replica that
/// lacks them is brought up to date by reconciliation.
package struct DeltaRetransmissionLog: Sendable {
    package struct EncodedDelta: Sendable {
        package let from: UInt64
        package let to: UInt64
        package let bytes: [UInt8]
    }

    private struct OriginLog {
        var records: [EncodedDelta] = []
        /// The index of the first retained record. Earlier records have been dropped.
        var head = 0
        var byteCount = 0
    }

    private var origins: [OriginLog] = []
    package private(set) var byteCount = 0
    package private(set) var recordCount = 0
    var bytesMaximum = Limits.deltaLogBytesMaximum

    /// The log's approximate size in memory.
    package var approximateMemorySize: Int { byteCount + recordCount * DeltaRetransmissionLog.recordWeight }
    private static let recordWeight = 64

    mutating func append(_ record: EncodedDelta, forOrigin origin: Int) {
        while origins.count <= origin { origins.append(OriginLog()) }
        origins[origin].records.append(record)
        origins[origin].byteCount += record.bytes.count
        byteCount += record.bytes.count
        recordCount += 1
        while byteCount > bytesMaximum { dropOldestOfLargestOrigin() }
    }

    /// Returns the logged deltas that replica `origin` created, starting with the delta that contains change number `counter`.
    /// Returns nil if that delta is no longer in the log.
    func records(ofOrigin origin: Int, fromCounter counter: UInt64) -> ArraySlice<EncodedDelta>? {
        guard origin < origins.count else { return nil }
        let records = origins[origin].records[origins[origin].head...]
        guard let first = records.first, first.from <= counter else { return nil }
        var low = records.startIndex
        var high = records.endIndex
        while low < high {
            let middle = (low + high) / 2
            if records[middle].to < counter { low = middle + 1 } else { high = middle }
        }
        return records[low...]
    }

    /// Drops the deltas that replica `origin` created, up to `counter`.
    ///
    /// - Parameter least: dropping stops once the log uses no more than this many bytes of memory.
    mutating func dropRecords(ofOrigin origin: Int, upTo counter: UInt64, keepingBytes least: Int = 0) {
        guard origin < origins.count else { return }
        while approximateMemorySize > least, origins[origin].head < origins[origin].records.count,
            origins[origin].records[origins[origin].head].to <= counter
        {
            dropOldestRecord(ofOrigin: origin)
        }
    }

    private mutating func dropOldestOfLargestOrigin() {
        var largest = 0
        for index in origins.indices where origins[index].byteCount > origins[largest].byteCount {
            largest = index
        }
        dropOldestRecord(ofOrigin: largest)
    }

    private mutating func dropOldestRecord(ofOrigin origin: Int) {
        let head = origins[origin].head
        guard head < origins[origin].records.count else { return }
        let record = origins[origin].records[head]
        origins[origin].byteCount -= record.bytes.count
        byteCount -= record.bytes.count
        recordCount -= 1
        origins[origin].records[head] = EncodedDelta(from: record.from, to: record.to, bytes: [])
        origins[origin].head += 1
        if origins[origin].head == origins[origin].records.count {
            origins[origin].records = []
            origins[origin].head = 0
        } else if origins[origin].head > 64, origins[origin].head * 2 > origins[origin].records.count {
            origins[origin].records.removeSubrange(0..<origins[origin].head)
            origins[origin].head = 0
        }
    }
}
