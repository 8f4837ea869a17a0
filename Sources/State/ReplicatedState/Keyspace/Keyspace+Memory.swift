// Estimates of the memory that keys use: their bytes, plus the average overhead of tables and the allocator.
//
// The numbers are derived from the memory layouts. `Tests/Benchmarks/collections` compares the totals with the process's size.

enum MemoryFootprint {
    /// The bytes used by a number of more than six characters when it is stored as a string.
    static let numberText = 40
    /// The bytes used by a key's hash table entry and bucket.
    static let key = 46
    /// The bytes used by a collection's object and its initial arrays.
    static let collection = 224
    /// The bytes used by a key's entry in the expiry index.
    static let expiry = 32

    /// Returns the estimated bytes that a key and its value use.
    ///
    /// - Parameter hasReplicas: whether to add the bytes that the replicated store can't share with the keyspace. The store holds
    ///   numbers and stream entries as strings.
    @inline(__always)
    static func estimatedBytes(_ key: ByteString, _ value: Value, hasReplicas: Bool) -> Int {
        let own = MemoryFootprint.key &+ key.allocatedBytes &+ value.footprint
        guard hasReplicas else { return own }
        switch value {
        case .integer(let number) where number > 999_999 || number < -99_999: return own &+ numberText
        case .set(let set) where set.isIntset: return own &+ set.count &* numberText
        case .stream(let stream): return own &+ stream.footprint / 2
        default: return own
        }
    }
}

extension Keyspace {
    /// Adds `bytes`, which may be negative, to the memory footprint of the keyspace and the selected database.
    @inline(__always)
    mutating func adjustFootprint(by bytes: Int) {
        guard bytes != 0 else { return }
        footprint &+= bytes
        databases[selected].footprint &+= bytes
    }
}

extension CRDTKeyEntry.Contents {
    /// The bytes that the replicated store uses for a key that is more than a plain string, excluding those shared with the keyspace.
    var footprint: Int {
        var bytes = 208 + list.count * 68 + members.cells.count * 60
        bytes += (hash.cells.count + scores.cells.count + entries.cells.count) * 75
        bytes += (hash.compound + scores.compound) * 96
        if case .many? = string { bytes += 48 }
        return bytes
    }
}

extension ReplicatedStore {
    /// The bytes of replication metadata (change IDs, timestamps and sums) of all keys. A removed key may still count until its
    /// leftover sums or expiry are garbage-collected.
    var footprint: Int { entries.count * 46 + entryBytes }
}

extension StateServer {
    /// The bytes that count against the `memory` limit. Queued changes and unprocessed input count for at most a quarter of the
    /// limit, because they drain by themselves.
    var countedMemory: Int {
        keyspace.footprint &+ replicationBytes
            &+ min(queuedBytes &+ unreadInput, configuration.memoryMaximum / 4)
    }

    var memoryFields: [(String, String)] {
        let connections = clients.values.reduce(unreadInput) { $0 + $1.output.capacity + 1_024 }
        let overhead = replicationBytes + queuedBytes + connections
        return [
            ("used_memory", String(keyspace.footprint + overhead)),
            ("used_memory_dataset", String(keyspace.footprint)), ("used_memory_overhead", String(overhead)),
            ("mem_replication_metadata", String(replicationBytes)),
            ("mem_replication_backlog", String(queuedBytes)), ("mem_clients_normal", String(connections)),
            ("number_of_cached_scripts", String(scripts.count)),
            ("number_of_functions", String(administration.functions.count)),
            ("number_of_libraries", String(administration.libraries.count)),
            ("maxmemory", String(configuration.memoryMaximum)), ("maxmemory_policy", "noeviction"),
        ]
    }
}
