// Which clients are told when a key changes, since they may keep its value (tracking.c).
//
// Theory of operation
//
//   A client that tracks is remembered with each key that it reads, and told once when that key changes; from then
//   on it has to read it again. The keys' names stand here without their database, as in Redis. In broadcasting mode
//   nothing is remembered of what a client reads: it is told of every key that begins with one of its prefixes.
//
//   The table is bounded. Where it is full, a key leaves it as if it had changed.

import Primitives

/// A client's CLIENT TRACKING options.
struct TrackingOptions {
    enum Choice {
        /// All that is read is remembered.
        case everything
        /// Only after CLIENT CACHING YES.
        case optIn
        /// All but after CLIENT CACHING NO.
        case optOut
    }

    var choice = Choice.everything
    var isBroadcast = false
    /// The client isn't told of what it changes itself.
    var skipsOwn = false
    /// The client that receives the invalidations instead.
    var redirection: ClientID?
    /// The target of the redirection is gone.
    var isBroken = false
    /// In broadcasting mode; an empty one stands for all keys.
    var prefixes: [ByteString] = []
    /// CLIENT CACHING, of the next command or transaction.
    var caching: Bool?
    /// The current command has set `caching`.
    var isCachingNew = false

    var remembersReads: Bool {
        switch choice {
        case .everything: !isBroadcast
        case .optIn: caching == true
        case .optOut: caching != false
        }
    }
}

struct TrackingTable {
    /// Sorted, so that they are told in the same order each time.
    private var readers: HashTable<[ClientID]>
    private var prefixes: HashTable<[ClientID]>
    /// The number of prefixes of each length.
    private var lengths: [Int] = []
    /// The clients that track, in the order in which they began.
    private(set) var clients: [ClientID] = []
    /// The total length of the lists in `readers`.
    private(set) var itemCount = 0
    private var next = 0
    private let bytesMaximum: Int

    init(hash: SeededHash, bytesMaximum: Int) {
        readers = HashTable(hash: hash)
        prefixes = HashTable(hash: hash)
        self.bytesMaximum = bytesMaximum
    }

    var keyCount: Int { readers.count }
    var prefixCount: Int { prefixes.count }

    // MARK: Who tracks

    mutating func add(_ client: ClientID, prefixes added: [ByteString]) {
        if !clients.contains(client) { clients.append(client) }
        for prefix in added {
            while lengths.count <= prefix.count { lengths.append(0) }
            if prefixes[prefix] == nil { lengths[prefix.count] += 1 }
            prefixes.set(prefix, (prefixes[prefix] ?? []) + [client])
        }
    }

    /// The keys that the client has read stay in the table until they change or no client tracks any more.
    mutating func remove(_ client: ClientID, prefixes removed: [ByteString]) {
        clients.removeAll { $0 == client }
        for prefix in removed {
            let rest = (prefixes[prefix] ?? []).filter { $0 != client }
            if rest.isEmpty {
                if prefixes.remove(prefix) != nil { lengths[prefix.count] -= 1 }
            } else {
                prefixes.set(prefix, rest)
            }
        }
        if clients.isEmpty { forgetReaders() }
    }

    // MARK: Keys

    mutating func note(_ client: ClientID, reads key: ByteString) {
        guard let index = readers.index(of: key) else {
            readers.insert(key, [client])
            itemCount += 1
            return
        }
        let position = readers[index].value.partitioningIndex { $0 >= client }
        if position < readers[index].value.count, readers[index].value[position] == client { return }
        readers[index].value.insert(client, at: position)
        itemCount += 1
    }

    /// The key's readers, who are forgotten.
    mutating func takeReaders(of key: ByteString) -> [ClientID] {
        guard let clients = readers.remove(key) else { return [] }
        itemCount -= clients.count
        return clients
    }

    mutating func forgetReaders() {
        readers.removeAll()
        itemCount = 0
    }

    /// The broadcasting clients with a prefix that matches this key.
    func listeners(to key: ByteString) -> [ClientID] {
        var found: [ClientID] = []
        for length in lengths.indices where lengths[length] > 0 && length <= key.count {
            found += prefixes[ByteString(Array(key.bytes.prefix(length)))] ?? []
        }
        return found
    }

    /// A key to evict if there are too many, chosen round-robin.
    mutating func overflow(keys most: Int) -> ByteString? {
        let bytes = readers.keyBytes + readers.count * Limits.trackedKeyBytes + itemCount * 8
        guard most > 0 && readers.count > most || bytes > bytesMaximum, !readers.isEmpty else {
            return nil
        }
        next = next + 1 < readers.count ? next + 1 : 0
        return readers[next].key
    }
}

extension [ClientID] {
    /// The first index at which `isBehind` holds.
    fileprivate func partitioningIndex(_ isBehind: (ClientID) -> Bool) -> Int {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            if isBehind(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}

/// A key that changed, while somebody tracks.
struct TouchedKey {
    let key: ByteString
    /// The key expired, so no client caused the change.
    var hasExpired = false
}

extension Keyspace {
    /// Notes a changed key for tracking clients. Too many keys count as a change of all.
    mutating func touch(_ key: ByteString) {
        if isEmptied || touched.last?.key == key { return }
        guard touched.count < Limits.touchedKeysMaximum else {
            isEmptied = true
            return
        }
        touched.append(TouchedKey(key: key))
    }
}
