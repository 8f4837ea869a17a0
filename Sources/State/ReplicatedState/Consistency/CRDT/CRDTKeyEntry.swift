/// Everything that the store holds for one key.
///
/// Most keys are a single string without concurrent writes, and are stored inline as `plain`. Other contents are stored behind a
/// reference, which is copied on write while a copy of the store (a snapshot) still holds it.
struct CRDTKeyEntry: Sendable {
    private enum Storage {
        case nothing
        case plain(TimestampedValue<ByteString>)
        case boxed(Box)
    }

    private var storage = Storage.nothing

    init() {}
    init(_ register: TimestampedValue<ByteString>) { storage = .plain(register) }

    var plainRegister: TimestampedValue<ByteString>? {
        if case .plain(let register) = storage { register } else { nil }
    }
    private var box: Box? { if case .boxed(let box) = storage { box } else { nil } }

    /// A key's contents. Each data type has a separate part, because replicas may concurrently give the key different types. Only
    /// one type is visible to clients.
    struct Contents: Sendable {
        var string: CRDTCell<ByteString>?
        var hash = CRDTCellCollection<ByteString>()
        var list = ReplicatedList()
        var members = CRDTCellCollection<SetMemberPresence>()
        var scores = CRDTCellCollection<SortedSetScore>()
        /// A stream's entries by their ids.
        var entries = CRDTCellCollection<ByteString>()
        var expiry: CRDTCell<KeyExpiry>?
        /// The expiry time that made this replica hide the key from its clients, or nil if the key hasn't expired here. The
        /// replica that set the expiry time is responsible for replicating the key's deletion.
        var hiddenAt: KeyExpiry?
    }

    private final class Box: @unchecked Sendable {
        // Mutated only while a single `CRDTKeyEntry` refers to this object (copy on write); see `modifyContents`.
        var contents: Contents
        init(_ contents: Contents) { self.contents = contents }
    }

    var isPlain: Bool { box == nil }
    var footprint: Int { box?.contents.footprint ?? 0 }

    var contents: Contents {
        if let box { return box.contents }
        var contents = Contents()
        contents.string = plainRegister.map { .one($0) }
        return contents
    }

    mutating func modifyContents<Result>(_ body: (inout Contents) -> Result) -> Result {
        var box = moveOutBoxedContents()
        if !isKnownUniquelyReferenced(&box) { box = Box(box.contents) }
        let result = body(&box.contents)
        storage = box.contents.asPlain.map { .plain($0) } ?? .boxed(box)
        return result
    }

    private mutating func moveOutBoxedContents() -> Box {
        defer { storage = .nothing }
        return box ?? Box(contents)
    }

    /// Returns whether both entries refer to the same copy-on-write storage, or hold inline values that the same change wrote.
    func isSameVersion(as other: CRDTKeyEntry) -> Bool {
        if let box { return box === other.box }
        return plainRegister != nil && plainRegister?.dot == other.plainRegister?.dot && other.box == nil
    }

    var isEmpty: Bool { box.map { $0.contents.isEmpty } ?? (plainRegister == nil) }

    /// The data type that is visible to clients; nil if the key has no visible contents.
    var kind: RedisDataType? { box.map { $0.contents.kind } ?? (plainRegister == nil ? nil : .string) }

    var isExpiredLocally: Bool { box?.contents.hiddenAt != nil }
}

extension CRDTKeyEntry.Contents {
    var kind: RedisDataType? {
        if string?.isVisible ?? false { return .string }
        if hash.visibleCount > 0 { return .hash }
        if !list.isEmpty { return .list }
        if members.visibleCount > 0 { return .set }
        if scores.visibleCount > 0 { return .sorted }
        if entries.visibleCount > 0 { return .stream }
        return nil
    }

    var isEmpty: Bool {
        string == nil && hash.isEmpty && list.isEmpty && members.isEmpty && scores.isEmpty && entries.isEmpty
            && expiry == nil
    }

    /// Whether the entry holds data that clients can't see, such as removed increments or a deleted key's expiry. Such data can
    /// be discarded once every replica has seen it.
    var hasInvisibleData: Bool {
        (string.map { !$0.isVisible } ?? false) || hash.hollow > 0 || scores.hollow > 0
            || (expiry != nil && kind == nil)
            || (string?.parts.sums.contains { $0.isFullyRemoved } ?? false)
    }

    fileprivate var asPlain: TimestampedValue<ByteString>? {
        guard case .one(let register)? = string, expiry == nil, hiddenAt == nil, hash.isEmpty, list.isEmpty,
            members.isEmpty, scores.isEmpty, entries.isEmpty
        else { return nil }
        return register
    }

    func visibleExpiry(_ replicas: ReplicaIndexTable) -> KeyExpiry {
        kind == nil ? .never : expiry?.winningValue(replicas: replicas)?.value ?? .never
    }

    /// Returns the current total of each replica's increments to this key's counters. An operation that removes the counters uses
    /// these totals to state which increments it has seen.
    func observedIncrementSums(_ replicas: ReplicaIndexTable) -> [ObservedCounterTotal] {
        (string?.currentSumStates(replicas: replicas) ?? []) + hash.currentIncrementSums(replicas)
            + scores.currentIncrementSums(replicas)
    }
}

// MARK: - Dots (change ids)

extension CRDTKeyEntry {
    /// Calls `body` for every dot (change id) that the entry holds, possibly more than once for the same dot.
    func forEachDot(_ body: (CompactChangeID) -> Void) {
        if let plainRegister { return body(plainRegister.dot) }
        guard let box else { return }
        box.contents.string?.forEachDot(body)
        box.contents.expiry?.forEachDot(body)
        for cell in box.contents.hash.cells.values { cell.forEachDot(body) }
        for cell in box.contents.members.cells.values { cell.forEachDot(body) }
        for cell in box.contents.scores.cells.values { cell.forEachDot(body) }
        for cell in box.contents.entries.cells.values { cell.forEachDot(body) }
        for element in box.contents.list.elements {
            for step in element.position.steps { body(step.dot) }
            element.cell.forEachDot(body)
        }
    }
}

extension CRDTCell {
    func forEachDot(_ body: (CompactChangeID) -> Void) {
        switch self {
        case .one(let register): body(register.dot)
        case .many(let parts):
            for register in parts.registers { body(register.dot) }
            for sum in parts.sums {
                body(sum.start)
                if sum.base != .none { body(sum.base) }
            }
        }
    }
}
