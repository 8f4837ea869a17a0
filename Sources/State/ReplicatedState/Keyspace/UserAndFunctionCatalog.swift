// The catalog holds the state store's data other than keys: function libraries and users.
//
// Theory of operation
//
//   In mutations, a catalog entry is represented as a string in the last database, under a key that begins with a marker. So the
//   log, the replicas, snapshots and exports carry the entry like any other key. A replica of release 0.1.0 also carries the
//   entry, and shows it as a key. In this release, commands don't see the entry among the keys. A client's own key that begins
//   with the marker is recorded under another prefix.
//
//   FLUSHALL doesn't affect the catalog. With strong consistency, the catalog entries are recorded again after the deletion. With
//   eventual consistency, recording them again would undo concurrent changes by other replicas, so the deletion of each key is
//   recorded instead.

import Primitives

struct UserAndFunctionCatalog {
    enum Kind: UInt8 {
        case library = 0x66
        case user = 0x75
    }

    static let database = Limits.stateDatabases - 1
    static let marker = Array("\0mesh-catalog:".utf8)
    /// If a client's key in the last database begins with `marker`, this byte replaces the database number, so that the key isn't
    /// mistaken for a catalog entry.
    static let escape: UInt8 = 0xFE
    private static let prefix = [0, UInt8(database)] + marker

    /// The values of the entries, indexed by the key that they have in mutations.
    fileprivate(set) var entries: [ByteString: ByteString] = [:]
    /// The keys of the users and function libraries that have changed, and that the server hasn't reloaded yet.
    var changed: Set<ByteString> = []
    /// Whether all replicas apply all changes in the same order. If so, a user or function library can be written again without
    /// undoing another replica's concurrent change.
    var isOrdered = false

    static func entryKey(kind: Kind, name: ByteString) -> ByteString {
        ByteString(prefix + [kind.rawValue] + name.bytes)
    }

    static func isCatalogKey(_ key: ByteString) -> Bool { key.first == 0 && key.starts(with: prefix) }

    /// Parses a catalog key into its kind and name. Returns nil if the kind is unknown, as one from a later release is.
    static func parseKey(_ key: ByteString) -> (kind: Kind, name: ByteString)? {
        guard key.count > prefix.count, let kind = Kind(rawValue: key[prefix.count]) else { return nil }
        return (kind, ByteString(Array(key.bytes[(prefix.count + 1)...])))
    }

    /// The mutations that recreate the catalog.
    var snapshot: [Mutation] { entries.keys.sorted().map { .setString($0, entries[$0] ?? .empty) } }

    /// Encodes a list of words as the value of a catalog entry.
    static func encodeValue(_ words: [ByteString]) -> ByteString {
        var out = CompactWriter()
        out.writeStrings(words)
        return ByteString(out.bytes)
    }

    /// Decodes the words of a catalog entry, or returns an empty list if the value is unreadable. Ignores fields that a later
    /// release appends.
    static func decodeWords(_ value: ByteString) -> [ByteString] {
        var reader = CompactReader(value.bytes)
        return (try? reader.readStringList()) ?? []
    }
}

extension Keyspace {
    /// Sets a catalog entry, or removes it if `words` is nil, and records the mutation.
    mutating func setAndRecordCatalogEntry(
        kind: UserAndFunctionCatalog.Kind, name: ByteString, words: [ByteString]?
    ) {
        let key = UserAndFunctionCatalog.entryKey(kind: kind, name: name)
        let value = words.map(UserAndFunctionCatalog.encodeValue)
        guard value != nil || catalog.entries[key] != nil else { return }
        storeCatalogValue(forKey: key, value: value)
        recordMutation(value.map { .setString(key, $0) } ?? .delete(key))
    }

    /// Applies a mutation of one catalog entry, or `deleteAll`, which clears the catalog.
    mutating func applyToCatalog(_ mutation: Mutation) {
        switch mutation {
        case .deleteAll: for key in catalog.entries.keys { storeCatalogValue(forKey: key, value: nil) }
        case .setString(let key, let value), .editString(let key, let value):
            storeCatalogValue(forKey: key, value: value)
        case .delete(let key), .expire(let key): storeCatalogValue(forKey: key, value: nil)
        default: break
        }
    }

    private mutating func storeCatalogValue(forKey key: ByteString, value: ByteString?) {
        func estimatedEntrySize(_ value: ByteString?) -> Int {
            value.map { MemoryFootprint.estimatedBytes(key, Value(string: $0), hasReplicas: false) } ?? 0
        }
        footprint &+= estimatedEntrySize(value) - estimatedEntrySize(catalog.entries[key])
        catalog.entries[key] = value
        catalog.changed.insert(key)
    }

    /// Records the deletion of all keys in all databases, preserving the catalog. Call this before deleting the keys.
    mutating func recordFlushAllPreservingCatalog() {
        guard isRecording else { return }
        guard !catalog.isOrdered, !catalog.entries.isEmpty else {
            recordMutation(.deleteAll)
            for mutation in catalog.snapshot { recordMutation(mutation) }
            return
        }
        for number in databases.indices { recordFlush(of: number) }
    }
}
