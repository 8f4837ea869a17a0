// The hash table used throughout the keyspace: for keys, fields, members and blocked clients.
//
// Theory of operation
//
//   Entries are stored densely in pages of 512, so entry `count - 1` is the last. Pages aren't copied when the table grows, so
//   growth causes no stall. Every index holds a live entry, so a random entry is found by choosing a random index.
//
//   Each bucket heads a chain of entry indices. When there are as many entries as buckets, a bucket array of twice the size is
//   allocated. Each insertion or removal then migrates one bucket, and lookups check both arrays. Until a table first exceeds
//   eight entries, it has no buckets and is searched linearly.
//
//   Order: until a table outgrows one page, its entries are in insertion order, as in Redis's small hashes. In a larger table,
//   the last entry fills the gap left by a removed one. The order depends on the operations performed, never on the hash seed.
//
//   SCAN's cursor counts buckets in bit-reversed order (Redis's dictScan). Bucket b of a table with n buckets corresponds to the
//   buckets b and b + n of a table twice as large, so a resize doesn't make the cursor skip buckets. Every entry that is present
//   from the first call to the last is returned.

struct HashTable<Value> {
    struct Entry {
        var key: ByteString
        var value: Value
        let hash: UInt32
        /// The index of the next entry in the same bucket, or -1 at the end of the chain.
        fileprivate var next: Int32
    }

    typealias Buckets = ContiguousArray<Int32>

    private(set) var count = 0
    /// Sum of the keys' lengths, in bytes.
    private(set) var keyBytes = 0
    private var pages: ContiguousArray<ContiguousArray<Entry>> = []
    private var buckets: Buckets = []
    /// The previous bucket array during incremental rehashing. Buckets below `moved` have been migrated and are empty.
    private var oldBuckets: Buckets = []
    private var moved = 0
    private let hash: SeededHash

    init(hash: SeededHash) { self.hash = hash }

    static var pageShift: Int { 9 }
    static var pageMask: Int { 511 }
    /// The maximum number of entries for which insertion order is preserved.
    static var orderedMaximum: Int { 512 }
    private static var linearSearchMaximum: Int { 8 }

    var isEmpty: Bool { count == 0 }
    /// Whether the table is being rehashed, so that its entries are spread over two bucket arrays.
    var isRehashing: Bool { !oldBuckets.isEmpty }

    /// The entry at `index`, 0 ..< count.
    @inline(__always)
    subscript(index: Int) -> Entry {
        _read { yield pages[index &>> Self.pageShift][index & Self.pageMask] }
        _modify { yield &pages[index &>> Self.pageShift][index & Self.pageMask] }
    }

    // MARK: Lookup

    @inline(__always)
    func index(of key: ByteString) -> Int? { index(of: key, hash: hash(key)) }

    private func index(of key: ByteString, hash: UInt32) -> Int? {
        if buckets.isEmpty {
            guard count > 0 else { return nil }
            return pages[0].firstIndex { $0.hash == hash && $0.key == key }
        }
        if isRehashing {
            let bucket = Int(hash) & (oldBuckets.count &- 1)
            if bucket >= moved, let index = index(of: key, hash, from: oldBuckets[bucket]) { return index }
        }
        return index(of: key, hash, from: buckets[Int(hash) & (buckets.count &- 1)])
    }

    private func index(of key: ByteString, _ hash: UInt32, from head: Int32) -> Int? {
        var index = Int(head)
        while index >= 0 {
            let page = index &>> Self.pageShift
            let position = index & Self.pageMask
            if pages[page][position].hash == hash, pages[page][position].key == key { return index }
            index = Int(pages[page][position].next)
        }
        return nil
    }

    subscript(key: ByteString) -> Value? {
        get { index(of: key).map { self[$0].value } }
        set { if let newValue { set(key, newValue) } else { remove(key) } }
    }

    /// Every entry. They are unsorted, and their order depends on the table's history.
    var entries: FlattenSequence<ContiguousArray<ContiguousArray<Entry>>> { pages.joined() }
    var keys: [ByteString] { entries.map(\.key) }

    // MARK: Insertion and removal

    /// Inserts a key that must not be in the table yet, and returns its index.
    @discardableResult
    mutating func insert(_ key: ByteString, _ value: Value) -> Int {
        growIfFull()
        rehashStep()
        let index = count
        let hash = hash(key)
        if index & Self.pageMask == 0 {
            pages.append([])
            // Pages after the first will fill up, so allocate them whole.
            if index > 0 { pages[pages.count - 1].reserveCapacity(Self.pageMask + 1) }
        }
        var next: Int32 = -1
        if !buckets.isEmpty {
            let bucket = Int(hash) & (buckets.count &- 1)
            next = buckets[bucket]
            buckets[bucket] = Int32(truncatingIfNeeded: index)
        }
        pages[index &>> Self.pageShift].append(Entry(key: key, value: value, hash: hash, next: next))
        count = index + 1
        keyBytes &+= key.count
        return index
    }

    /// Sets the value of a key. Returns true if the key is new.
    @discardableResult
    mutating func set(_ key: ByteString, _ value: Value) -> Bool {
        if let index = index(of: key) {
            self[index].value = value
            return false
        }
        insert(key, value)
        return true
    }

    @discardableResult
    mutating func remove(_ key: ByteString) -> Value? {
        guard let index = index(of: key) else { return nil }
        return remove(at: index)
    }

    @discardableResult
    mutating func remove(at index: Int) -> Value {
        rehashStep()
        if !buckets.isEmpty { unlinkFromBucket(index) }
        let entry: Entry
        if count <= Self.orderedMaximum {
            entry = pages[0].remove(at: index)
            if index < count - 1 { decrementStoredEntryIndices(above: index) }
        } else {
            let last = count - 1
            if index != last {
                redirectChainPointer(from: last, to: index)
                let mover = pages[pages.count - 1].removeLast()
                entry = self[index]
                self[index] = mover
            } else {
                entry = pages[pages.count - 1].removeLast()
            }
        }
        count -= 1
        keyBytes &-= entry.key.count
        if pages.last?.isEmpty == true { pages.removeLast() }
        shrinkIfSparse()
        return entry.value
    }

    mutating func removeAll() { self = HashTable(hash: hash) }

    /// Migrates up to `steps` non-empty buckets, if the table is being rehashed.
    mutating func rehashStep(_ steps: Int = 1) {
        guard isRehashing else { return }
        var left = steps
        // Limit the number of empty buckets visited too, because skipping them is cheap but not free.
        var empty = steps &* 10
        while left > 0, empty > 0 {
            guard moved < oldBuckets.count else {
                oldBuckets = []
                moved = 0
                return
            }
            var index = Int(oldBuckets[moved])
            if index < 0 { empty &-= 1 } else { left &-= 1 }
            while index >= 0 {
                let next = Int(self[index].next)
                let bucket = Int(self[index].hash) & (buckets.count &- 1)
                self[index].next = buckets[bucket]
                buckets[bucket] = Int32(truncatingIfNeeded: index)
                index = next
            }
            oldBuckets[moved] = -1
            moved &+= 1
        }
        if moved == oldBuckets.count {
            oldBuckets = []
            moved = 0
        }
    }

    // MARK: Bucket chains

    /// Removes an entry from its bucket's chain.
    private mutating func unlinkFromBucket(_ index: Int) {
        replaceChainPointer(to: index, by: self[index].next)
    }

    /// Makes the bucket head or `next` field that points to entry `old` point to entry `new`.
    private mutating func redirectChainPointer(from old: Int, to new: Int) {
        replaceChainPointer(to: old, by: Int32(truncatingIfNeeded: new))
    }

    private mutating func replaceChainPointer(to index: Int, by next: Int32) {
        let hash = Int(self[index].hash)
        if isRehashing {
            let bucket = hash & (oldBuckets.count &- 1)
            if bucket >= moved {
                if Int(oldBuckets[bucket]) == index {
                    oldBuckets[bucket] = next
                    return
                }
                if replaceNextPointerInChain(after: oldBuckets[bucket], to: index, by: next) { return }
            }
        }
        let bucket = hash & (buckets.count &- 1)
        if Int(buckets[bucket]) == index {
            buckets[bucket] = next
        } else {
            _ = replaceNextPointerInChain(after: buckets[bucket], to: index, by: next)
        }
    }

    private mutating func replaceNextPointerInChain(after head: Int32, to index: Int, by next: Int32) -> Bool
    {
        var walk = Int(head)
        while walk >= 0 {
            let following = Int(self[walk].next)
            if following == index {
                self[walk].next = next
                return true
            }
            walk = following
        }
        return false
    }

    /// Decrements every bucket head and `next` field that is greater than `index`. Called after a removal has shifted the later
    /// entries of a single-page table down.
    private mutating func decrementStoredEntryIndices(above index: Int) {
        guard !buckets.isEmpty else { return }
        let limit = Int32(truncatingIfNeeded: index)
        for bucket in buckets.indices where buckets[bucket] > limit { buckets[bucket] &-= 1 }
        for bucket in oldBuckets.indices where oldBuckets[bucket] > limit { oldBuckets[bucket] &-= 1 }
        for index in pages[0].indices where pages[0][index].next > limit { pages[0][index].next &-= 1 }
    }

    // MARK: Growing and shrinking

    private mutating func growIfFull() {
        if buckets.isEmpty {
            guard count == Self.linearSearchMaximum else { return }
            buckets = Buckets(repeating: -1, count: 16)
            for index in 0..<count { linkIntoBucket(index) }
        } else if count >= buckets.count, count < Int(Int32.max) / 4 {
            startRehash(bucketCount: buckets.count * 2)
        }
    }

    private mutating func shrinkIfSparse() {
        guard !isRehashing, buckets.count > 16, count < buckets.count / 8 else { return }
        startRehash(bucketCount: buckets.count / 2)
    }

    private mutating func startRehash(bucketCount size: Int) {
        // Finish the previous rehash before starting the next. Usually it is already complete.
        while isRehashing { rehashStep(1 << 10) }
        oldBuckets = buckets
        moved = 0
        buckets = Buckets(repeating: -1, count: size)
    }

    private mutating func linkIntoBucket(_ index: Int) {
        let bucket = Int(self[index].hash) & (buckets.count - 1)
        self[index].next = buckets[bucket]
        buckets[bucket] = Int32(truncatingIfNeeded: index)
    }

    // MARK: SCAN

    /// Visits the entry indices of one SCAN step, and returns the next cursor, which is zero when the scan is complete.
    func scan(_ cursor: UInt64, _ visit: (Int) -> Void) -> UInt64 {
        guard !buckets.isEmpty else {
            for index in 0..<count { visit(index) }
            return 0
        }
        let small = isRehashing && oldBuckets.count < buckets.count ? oldBuckets : buckets
        let smallMask = UInt64(small.count - 1)
        var cursor = cursor
        guard isRehashing else {
            visitChain(buckets[Int(cursor & smallMask)], visit)
            return HashTable.nextCursor(cursor, mask: smallMask)
        }
        let large = oldBuckets.count < buckets.count ? buckets : oldBuckets
        let largeMask = UInt64(large.count - 1)
        visitChain(small[Int(cursor & smallMask)], visit)
        // Visit all buckets of the larger array that correspond to this bucket of the smaller array.
        repeat {
            visitChain(large[Int(cursor & largeMask)], visit)
            cursor = HashTable.nextCursor(cursor, mask: largeMask)
        } while cursor & (smallMask ^ largeMask) != 0
        return cursor
    }

    private func visitChain(_ head: Int32, _ visit: (Int) -> Void) {
        var index = Int(head)
        while index >= 0 {
            visit(index)
            index = Int(self[index].next)
        }
    }

    /// Adds one to the cursor's bits in reverse order.
    private static func nextCursor(_ cursor: UInt64, mask: UInt64) -> UInt64 {
        reversedBits(reversedBits(cursor | ~mask) &+ 1)
    }

    private static func reversedBits(_ word: UInt64) -> UInt64 {
        var word = word.byteSwapped
        word = (word >> 4 & 0x0F0F_0F0F_0F0F_0F0F) | (word & 0x0F0F_0F0F_0F0F_0F0F) << 4
        word = (word >> 2 & 0x3333_3333_3333_3333) | (word & 0x3333_3333_3333_3333) << 2
        return (word >> 1 & 0x5555_5555_5555_5555) | (word & 0x5555_5555_5555_5555) << 1
    }
}

extension HashTable.Entry: Sendable where Value: Sendable {}
extension HashTable: Sendable where Value: Sendable {}
