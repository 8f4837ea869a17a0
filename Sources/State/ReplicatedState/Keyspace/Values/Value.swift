import Primitives

/// A key's value. Collections are objects, so that commands change them in place.
enum Value {
    /// A string stored as the integer that it spells in decimal.
    case integer(Int64)
    case text(ByteString)
    /// A string that was modified in place. OBJECT ENCODING reports it as `raw`, however short it is.
    case raw(ByteString)
    case list(ListObject)
    case hash(HashObject)
    case set(SetObject)
    case sorted(SortedSetObject)
    case stream(StreamObject)

    /// Creates a string value, using the integer representation if the string is a canonical decimal integer.
    init(string: ByteString) {
        if string.count <= 20, let number = string.integer {
            self = .integer(number)
        } else {
            self = .text(string)
        }
    }

    enum Kind: UInt8 {
        case string, list, hash, set, sorted, stream

        var name: String {
            switch self {
            case .string: "string"
            case .list: "list"
            case .hash: "hash"
            case .set: "set"
            case .sorted: "zset"
            case .stream: "stream"
            }
        }
    }

    var kind: Kind {
        switch self {
        case .integer, .text, .raw: .string
        case .list: .list
        case .hash: .hash
        case .set: .set
        case .sorted: .sorted
        case .stream: .stream
        }
    }

    /// The bytes of a string value, or nil for any other type.
    var string: ByteString? {
        switch self {
        case .integer(let number): ByteString(DecimalText.bytes(of: number))
        case .text(let text), .raw(let text): text
        case .list, .hash, .set, .sorted, .stream: nil
        }
    }

    /// The encoding name that OBJECT ENCODING reports.
    var encoding: String {
        switch self {
        case .integer: "int"
        case .text(let text): text.count <= 44 ? "embstr" : "raw"
        case .raw: "raw"
        case .list: "quicklist"
        case .hash(let hash): hash.isListpack ? "listpack" : "hashtable"
        case .set(let set): set.isIntset ? "intset" : "hashtable"
        case .sorted(let sorted): sorted.isListpack ? "listpack" : "skiplist"
        case .stream: "stream"
        }
    }

    /// The value's approximate memory use, in bytes.
    var footprint: Int {
        switch self {
        case .integer: 0
        case .text(let text), .raw(let text): text.allocatedBytes
        case .list(let list): MemoryFootprint.collection &+ list.ring.elementBytes &+ list.ring.count &* 44
        case .hash(let hash):
            MemoryFootprint.collection &+ hash.table.keyBytes &+ hash.valueBytes &+ hash.table.count &* 80
        case .set(let set): MemoryFootprint.collection &+ set.footprint
        case .sorted(let sorted):
            2 &* MemoryFootprint.collection &+ sorted.table.keyBytes &+ sorted.count &* 96
        case .stream(let stream): stream.footprint
        }
    }

    /// The number of elements in the value, as a measure of the work of freeing or copying it.
    var storedElementCount: Int {
        switch self {
        case .integer, .text, .raw: 1
        case .list(let list): list.ring.count
        case .hash(let hash): hash.table.count
        case .set(let set): set.count
        case .sorted(let sorted): sorted.table.count
        case .stream(let stream):
            stream.groups.values.reduce(stream.count) { $0 + $1.deliveries.count + $1.done.count }
        }
    }

    /// The number of elements with which blocked commands, such as BLPOP, can be served.
    var servableElementCount: Int {
        switch self {
        case .integer, .text, .raw, .hash, .set: 0
        case .list(let list): list.ring.count
        case .sorted(let sorted): sorted.count
        case .stream(let stream): stream.count
        }
    }

    /// Returns an independent copy of the value.
    func copied() -> Value {
        switch self {
        case .integer, .text, .raw: self
        case .list(let list): .list(ListObject(copying: list))
        case .hash(let hash): .hash(HashObject(copying: hash))
        case .set(let set): .set(SetObject(copying: set))
        case .sorted(let sorted): .sorted(SortedSetObject(copying: sorted))
        case .stream(let stream): .stream(StreamObject(copying: stream))
        }
    }
}

final class ListObject {
    var ring = PagedDeque()

    init() {}
    init(copying other: ListObject) { ring = other.ring }
}

final class HashObject {
    private(set) var table: HashTable<ByteString>
    private(set) var valueBytes = 0
    /// Whether the hash is small enough for Redis's compact listpack encoding. Once false, it stays false.
    var isListpack = true

    init(hash: SeededHash) { table = HashTable(hash: hash) }

    init(copying other: HashObject) {
        table = other.table
        valueBytes = other.valueBytes
        isListpack = other.isListpack
    }

    /// Sets a field's value. Returns true if the field is new.
    @discardableResult
    func set(_ field: ByteString, _ value: ByteString, limits: KeyspaceSettings) -> Bool {
        if isListpack, max(field.count, value.count) > limits.hashListpackValue { isListpack = false }
        valueBytes += value.count
        if let index = table.index(of: field) {
            valueBytes -= table[index].value.count
            table[index].value = value
            return false
        }
        table.insert(field, value)
        if isListpack, table.count > limits.hashListpackEntries { isListpack = false }
        return true
    }

    func remove(_ field: ByteString) -> Bool {
        guard let value = table.remove(field) else { return false }
        valueBytes -= value.count
        return true
    }

    func advanceRehash() { table.rehashStep(16) }
}

final class SetObject {
    /// The sorted members, while the set is small and has only integers. Nil once the members are in `table`.
    private var integers: ContiguousArray<Int64>? = []
    private var table: HashTable<Void>

    init(hash: SeededHash) { table = HashTable(hash: hash) }

    init(copying other: SetObject) {
        integers = other.integers
        table = other.table
    }

    var isIntset: Bool { integers != nil }
    var count: Int { integers?.count ?? table.count }
    var footprint: Int { integers.map { $0.count * 8 } ?? (table.keyBytes &+ table.count &* 56) }

    func contains(_ member: ByteString) -> Bool {
        guard let integers else { return table.index(of: member) != nil }
        return member.integer.map { SetObject.binarySearch($0, in: integers).found } ?? false
    }

    /// Adds a member. Returns false if it was already in the set.
    func add(_ member: ByteString, limits: KeyspaceSettings) -> Bool {
        if let integers {
            if let number = member.integer {
                let (position, found) = SetObject.binarySearch(number, in: integers)
                if found { return false }
                self.integers!.insert(number, at: position)
                if integers.count + 1 > limits.setIntsetEntries { convertToHashTable() }
                return true
            }
            convertToHashTable()
        }
        guard table.index(of: member) == nil else { return false }
        table.insert(member, ())
        return true
    }

    func remove(_ member: ByteString) -> Bool {
        if let integers {
            guard let number = member.integer else { return false }
            let (position, found) = SetObject.binarySearch(number, in: integers)
            if found { self.integers!.remove(at: position) }
            return found
        }
        return table.remove(member) != nil
    }

    /// The member at `index`, 0 ..< count.
    subscript(index: Int) -> ByteString {
        if let integers { return ByteString(DecimalText.bytes(of: integers[index])) }
        return table[index].key
    }

    func forEachMember<Failure>(_ body: (ByteString) throws(Failure) -> Void) throws(Failure) {
        for index in 0..<count { try body(self[index]) }
    }

    func scan(_ cursor: UInt64, _ visit: (ByteString) -> Void) -> UInt64 {
        guard integers == nil else {
            self.forEachMember(visit)
            return 0
        }
        table.rehashStep(16)
        return table.scan(cursor) { visit(table[$0].key) }
    }

    /// Converts the set from the compact intset encoding to a hash table.
    func convertToHashTable() {
        guard let numbers = integers else { return }
        for number in numbers { table.insert(ByteString(DecimalText.bytes(of: number)), ()) }
        integers = nil
    }

    private static func binarySearch(_ number: Int64, in integers: ContiguousArray<Int64>) -> (
        Int, found: Bool
    ) {
        var low = 0
        var high = integers.count
        while low < high {
            let middle = (low + high) / 2
            if integers[middle] < number { low = middle + 1 } else { high = middle }
        }
        return (low, low < integers.count && integers[low] == number)
    }
}

final class SortedSetObject {
    private(set) var table: HashTable<Double>
    private(set) var tree = ScoreTree()
    var isListpack = true

    init(hash: SeededHash) { table = HashTable(hash: hash) }

    init(copying other: SortedSetObject) {
        table = other.table
        tree = other.tree
        isListpack = other.isListpack
    }

    var count: Int { table.count }

    func score(of member: ByteString) -> Double? { table[member] }

    /// Sets a member's score. As in Redis, negative zero is preserved only if the set isn't a listpack.
    ///
    /// - Returns: Whether the member is new.
    @discardableResult
    func set(_ member: ByteString, _ score: Double, limits: KeyspaceSettings) -> Bool {
        let index = table.index(of: member)
        if isListpack, index == nil,
            table.count >= limits.sortedListpackEntries || member.count > limits.sortedListpackValue
        {
            isListpack = false
        }
        let score = score == 0 && isListpack ? 0 : score
        guard let index else {
            table.insert(member, score)
            tree.insert(member, score: score)
            return true
        }
        let old = table[index].value
        if old != score {
            tree.remove(member, score: old)
            tree.insert(table[index].key, score: score)
            table[index].value = score
        }
        return false
    }

    /// Switches to the listpack encoding, if the set is small enough.
    func convertToListpackIfSmall(_ limits: KeyspaceSettings) {
        guard !isListpack, count <= limits.sortedListpackEntries else { return }
        for index in 0..<count where table[index].key.count > limits.sortedListpackValue { return }
        isListpack = true
        for index in 0..<count where table[index].value == 0 && table[index].value.sign == .minus {
            tree.remove(table[index].key, score: table[index].value)
            tree.insert(table[index].key, score: 0)
            table[index].value = 0
        }
    }

    func remove(_ member: ByteString) -> Bool {
        guard let score = table.remove(member) else { return false }
        tree.remove(member, score: score)
        return true
    }

    func advanceRehash() { table.rehashStep(16) }
}

/// The settings of value encodings and limits. CONFIG SET can change most of them.
package struct KeyspaceSettings: Sendable {
    var hashListpackEntries = 512
    var hashListpackValue = 64
    var setIntsetEntries = 512
    var sortedListpackEntries = 128
    var sortedListpackValue = 64
    var listListpackSize = -2
    /// The number of entries that approximate stream trimming removes at a time.
    var streamNodeEntries = 100
    /// The maximum size of a HyperLogLog in the sparse encoding, in bytes.
    var hyperLogLogSparseBytes = 3000
    /// The maximum length of a string, in bytes.
    var stringBytesMaximum = Limits.stateBulkBytesMaximum
    /// The maximum total size of one request's arguments, in bytes.
    var requestBytesMaximum = Limits.stateRequestBytesMaximum
    /// The classes of keyspace events that are published.
    var events: KeyspaceNotificationFlags = []

    /// This replica's offset in the sequence numbers of stream IDs, so that replicas normally generate different IDs. The offset
    /// is less than `streamSequenceStep`. 0 means that there are no other writers, in which case sequence numbers increase by
    /// one.
    package var streamSequence: UInt64 = 0
    /// The step between the sequence numbers of the stream IDs that one replica generates within a millisecond, if there are
    /// other writers.
    package static let streamSequenceStep: UInt64 = 1 << 16

    /// Whether other replicas write to the same keys concurrently (eventual consistency).
    var hasReplicas: Bool { streamSequence != 0 }

    package init() {}

    /// The default settings, limited to the sizes that can be replicated.
    package static var replicated: KeyspaceSettings {
        var settings = KeyspaceSettings()
        settings.stringBytesMaximum = Limits.replicatedStringBytesMaximum
        settings.requestBytesMaximum = Limits.replicatedRequestBytesMaximum
        return settings
    }
}

extension ByteString {
    /// The integer that these bytes spell in canonical decimal form, or nil.
    var integer: Int64? { withUnsafeBytes { DecimalText.parseInteger($0) } }
    /// The bytes parsed as a floating-point score, or nil if they aren't one.
    var double: Double? { withUnsafeBytes { DecimalText.parseDouble($0) } }
    /// The bytes decoded as UTF-8 for display. Invalid sequences are replaced.
    var text: String { withUnsafeBytes { String(decoding: $0, as: UTF8.self) } }

    /// Returns whether the bytes equal `word`, ignoring case. `word` must be lower-case ASCII.
    func equalsKeyword(_ word: StaticString) -> Bool {
        guard count == word.utf8CodeUnitCount else { return false }
        let other = UnsafeBufferPointer(start: word.utf8Start, count: word.utf8CodeUnitCount)
        return withUnsafeBytes { bytes in
            for index in 0..<other.count where ByteString.lowercased(bytes[index]) != other[index] {
                return false
            }
            return true
        }
    }

    @inline(__always)
    static func lowercased(_ byte: UInt8) -> UInt8 { byte.lowercased }

    var lowercased: ByteString { ByteString(bytes.map(ByteString.lowercased)) }
    static var empty: ByteString { ByteString(UnsafeRawBufferPointer(start: nil, count: 0)) }
}
