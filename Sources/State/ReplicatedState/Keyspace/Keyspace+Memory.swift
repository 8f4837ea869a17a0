// How much memory keys take: their bytes, and what tables and the allocator add to them on average.
//
// The numbers follow from the layouts. `Tests/Benchmarks/collections` compares the sums with the process's size.

enum Footprint {
    /// The memory of a number of more than six characters, stored as a string.
    static let numberText = 40
    /// A key's entry and bucket.
    static let key = 46
    /// A collection's object and its first arrays.
    static let collection = 224
    /// A node among the keys that expire.
    static let expiry = 32

    /// The memory that a key and its value take in the keyspace.
    ///
    /// - Parameter hasReplicas: the store has as strings what the keyspace has as numbers, or unpacked.
    @inline(__always)
    static func of(_ key: ByteString, _ value: Value, hasReplicas: Bool) -> Int {
        let own = Footprint.key &+ key.allocatedBytes &+ value.footprint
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
    /// The keys of the selected database take so many bytes more.
    @inline(__always)
    mutating func grow(by bytes: Int) {
        guard bytes != 0 else { return }
        footprint &+= bytes
        databases[selected].footprint &+= bytes
    }
}

extension Entry.Contents {
    /// The memory that the store takes for a key that is more than a plain string, without the bytes that the keyspace has too.
    var footprint: Int {
        var bytes = 208 + list.count * 68 + members.cells.count * 60
        bytes += (hash.cells.count + scores.cells.count + entries.cells.count) * 75
        bytes += (hash.compound + scores.compound) * 96
        if case .many? = string { bytes += 48 }
        return bytes
    }
}

extension ReplicatedStore {
    /// Dots, times and sums of all keys, of removed ones too until every replica knows of the removal.
    var footprint: Int { entries.count * 46 + entryBytes }
}

extension StateServer {
    /// The bytes that count against `memory`. Queues empty by themselves, so they take at most a quarter from the keys.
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
