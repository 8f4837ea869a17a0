// The catalog holds a state's data other than keys: function libraries and users.
//
// Theory of operation
//
//   Mutations name an entry as a string of the last database whose key begins with a marker. So the log, the replicas,
//   snapshots and exports carry it as they carry any key, and so does a replica of release 0.1.0, which shows it as one.
//   Here no command finds it among the keys. A client's own key with that marker is recorded under another prefix.
//
//   FLUSHALL leaves the catalog alone. A strong state records its entries again behind the deletion. An eventual one
//   must not, since that would undo what another replica changes meanwhile: it records the deletion of each key.

import Primitives

struct Catalog {
    enum Kind: UInt8 {
        case library = 0x66
        case user = 0x75
    }

    static let database = Limits.stateDatabases - 1
    static let marker = Array("\0mesh-catalog:".utf8)
    /// Stands for the database in a client's key that begins with the marker.
    static let escape: UInt8 = 0xFE
    private static let prefix = [0, UInt8(database)] + marker

    /// By their keys in mutations.
    fileprivate(set) var entries: [ByteString: ByteString] = [:]
    /// Keys of entries that the server hasn't read since they changed.
    var changed: Set<ByteString> = []
    /// Changes have one order, so that recording an entry again undoes nothing.
    var isOrdered = false

    static func key(_ kind: Kind, _ name: ByteString) -> ByteString {
        ByteString(prefix + [kind.rawValue] + name.bytes)
    }

    static func holds(_ key: ByteString) -> Bool { key.first == 0 && key.starts(with: prefix) }

    /// Nil: a kind of a later release.
    static func entry(_ key: ByteString) -> (kind: Kind, name: ByteString)? {
        guard key.count > prefix.count, let kind = Kind(rawValue: key[prefix.count]) else { return nil }
        return (kind, ByteString(Array(key.bytes[(prefix.count + 1)...])))
    }

    /// The mutations that recreate the catalog.
    var snapshot: [Mutation] { entries.keys.sorted().map { .setString($0, entries[$0] ?? .empty) } }

    /// The value of an entry: a list of words.
    static func value(_ words: [ByteString]) -> ByteString {
        var out = CompactWriter()
        out.strings(words)
        return ByteString(out.bytes)
    }

    /// Empty if the value is unreadable. Ignores fields that a later release appends.
    static func words(_ value: ByteString) -> [ByteString] {
        var reader = CompactReader(value.bytes)
        return (try? reader.strings()) ?? []
    }
}

extension Keyspace {
    /// Sets or removes an entry, with its mutation.
    mutating func setCatalog(_ kind: Catalog.Kind, _ name: ByteString, _ words: [ByteString]?) {
        let key = Catalog.key(kind, name)
        let value = words.map(Catalog.value)
        guard value != nil || catalog.entries[key] != nil else { return }
        placeInCatalog(key, value)
        record(value.map { .setString(key, $0) } ?? .delete(key))
    }

    /// A mutation of an entry, or of everything.
    mutating func applyToCatalog(_ mutation: Mutation) {
        switch mutation {
        case .deleteAll: for key in catalog.entries.keys { placeInCatalog(key, nil) }
        case .setString(let key, let value), .editString(let key, let value): placeInCatalog(key, value)
        case .delete(let key), .expire(let key): placeInCatalog(key, nil)
        default: break
        }
    }

    private mutating func placeInCatalog(_ key: ByteString, _ value: ByteString?) {
        func bytes(_ value: ByteString?) -> Int {
            value.map { Footprint.of(key, Value(string: $0), hasReplicas: false) } ?? 0
        }
        footprint &+= bytes(value) - bytes(catalog.entries[key])
        catalog.entries[key] = value
        catalog.changed.insert(key)
    }

    /// Records that all keys of all databases go, before they do.
    mutating func recordDeletionOfAll() {
        guard isRecording else { return }
        guard !catalog.isOrdered, !catalog.entries.isEmpty else {
            record(.deleteAll)
            for mutation in catalog.snapshot { record(mutation) }
            return
        }
        for number in databases.indices { recordFlush(of: number) }
    }
}
