// Tracks which clients may have cached a key, so that they are notified when it changes (Redis's tracking.c).
//
// Theory of operation
//
//   A tracking client is recorded for each key that it reads, and is notified once when that key changes. It must then read the
//   key again. As in Redis, keys are tracked without their database. In broadcasting mode, reads aren't recorded: the client is
//   notified of every key that begins with one of its prefixes.
//
//   The table is bounded. When it is full, a key is evicted and invalidated as if it had changed.

import Primitives

/// A client's CLIENT TRACKING options.
struct ClientTrackingOptions {
    enum TrackingMode {
        /// Reads are tracked regardless of CLIENT CACHING, except in broadcasting mode.
        case everything
        /// Reads are tracked only after CLIENT CACHING YES.
        case optIn
        /// Reads are tracked except after CLIENT CACHING NO.
        case optOut
    }

    var choice = TrackingMode.everything
    var isBroadcast = false
    /// Whether the client isn't notified of its own changes (NOLOOP).
    var skipsOwn = false
    /// The client that receives this client's invalidations (REDIRECT).
    var redirection: ClientID?
    /// Whether an invalidation couldn't be sent because the REDIRECT target had disconnected or was closing.
    var isBroken = false
    /// The key prefixes that are tracked in broadcasting mode. An empty prefix matches all keys.
    var prefixes: [ByteString] = []
    /// The CLIENT CACHING choice for the next command or transaction, or nil if none was made.
    var caching: Bool?
    /// Whether the current command has just set `caching`.
    var isCachingNew = false

    var tracksReads: Bool {
        switch choice {
        case .everything: !isBroadcast
        case .optIn: caching == true
        case .optOut: caching != false
        }
    }
}

struct ClientTrackingTable {
    /// The clients that have read each key, sorted so that they are notified in a deterministic order.
    private var readers: HashTable<[ClientID]>
    private var prefixes: HashTable<[ClientID]>
    /// The number of prefixes of each length.
    private var lengths: [Int] = []
    /// The clients that have tracking enabled, in the order in which they enabled it.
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

    // MARK: Tracking clients

    mutating func addClient(_ client: ClientID, prefixes added: [ByteString]) {
        if !clients.contains(client) { clients.append(client) }
        for prefix in added {
            while lengths.count <= prefix.count { lengths.append(0) }
            if prefixes[prefix] == nil { lengths[prefix.count] += 1 }
            prefixes.set(prefix, (prefixes[prefix] ?? []) + [client])
        }
    }

    /// Removes a client and its prefixes. The keys that it has read stay in the table until they change or are evicted, or no
    /// tracking client is left.
    mutating func removeClient(_ client: ClientID, prefixes removed: [ByteString]) {
        clients.removeAll { $0 == client }
        for prefix in removed {
            let rest = (prefixes[prefix] ?? []).filter { $0 != client }
            if rest.isEmpty {
                if prefixes.remove(prefix) != nil { lengths[prefix.count] -= 1 }
            } else {
                prefixes.set(prefix, rest)
            }
        }
        if clients.isEmpty { removeAllReaders() }
    }

    // MARK: Keys

    mutating func recordRead(by client: ClientID, of key: ByteString) {
        guard let index = readers.index(of: key) else {
            readers.insert(key, [client])
            itemCount += 1
            return
        }
        let position = readers[index].value.firstIndexByBinarySearch { $0 >= client }
        if position < readers[index].value.count, readers[index].value[position] == client { return }
        readers[index].value.insert(client, at: position)
        itemCount += 1
    }

    /// Removes the key from the table, and returns the clients that had read it.
    mutating func takeReaders(of key: ByteString) -> [ClientID] {
        guard let clients = readers.remove(key) else { return [] }
        itemCount -= clients.count
        return clients
    }

    mutating func removeAllReaders() {
        readers.removeAll()
        itemCount = 0
    }

    /// The broadcasting clients with a prefix that matches this key.
    func broadcastClients(matching key: ByteString) -> [ClientID] {
        var found: [ClientID] = []
        for length in lengths.indices where lengths[length] > 0 && length <= key.count {
            found += prefixes[ByteString(Array(key.bytes.prefix(length)))] ?? []
        }
        return found
    }

    /// Returns a key to evict, chosen round-robin, or nil if the table is within its limits.
    mutating func nextKeyToEvict(maximumKeyCount most: Int) -> ByteString? {
        let bytes = readers.keyBytes + readers.count * Limits.trackedKeyBytes + itemCount * 8
        guard most > 0 && readers.count > most || bytes > bytesMaximum, !readers.isEmpty else {
            return nil
        }
        next = next + 1 < readers.count ? next + 1 : 0
        return readers[next].key
    }
}

extension [ClientID] {
    /// Returns the index of the first element for which the predicate `isBehind` is true, or `count` if there is none. Uses
    /// binary search.
    fileprivate func firstIndexByBinarySearch(where isBehind: (ClientID) -> Bool) -> Int {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            if isBehind(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}

/// A key that changed while client tracking was enabled.
struct TrackedKeyChange {
    let key: ByteString
    /// Whether the key expired, in which case no client caused the change.
    var hasExpired = false
}

extension Keyspace {
    /// Records a changed key for tracking clients. If too many keys have changed, all keys are invalidated instead.
    mutating func recordChangedKey(_ key: ByteString) {
        if isEmptied || touched.last?.key == key { return }
        guard touched.count < Limits.touchedKeysMaximum else {
            isEmptied = true
            return
        }
        touched.append(TrackedKeyChange(key: key))
    }
}
