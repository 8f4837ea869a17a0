// A hash of everything that a store shows to clients, or may show later. Stores with equal version vectors normally have equal hashes.

extension ReplicatedStore {
    /// Returns an order-independent hash of all keys. Data that only awaits garbage collection is omitted, because replicas
    /// collect at different times.
    package func stateHash() -> UInt64 {
        var sum: UInt64 = 0
        for entry in entries.entries { sum &+= entryHash(of: entry.value, key: entry.key) }
        return sum
    }

    /// Returns the hash of one key's entry. If `withHollow` is true, it includes data that only awaits garbage collection.
    func entryHash(of entry: CRDTKeyEntry, key: ByteString, includingInvisible withHollow: Bool = false)
        -> UInt64
    {
        var base = StableHash()
        base.combine(key)
        if let register = entry.plainRegister {
            base.combine(0)
            return hashOfCRDTCell(.one(register), seed: base)
        }
        let contents = entry.contents
        guard contents.kind != nil || withHollow else { return 0 }
        var sum: UInt64 = 0
        func addCellToEntryHash<Value>(_ kind: UInt64, _ name: ByteString?, _ cell: CRDTCell<Value>) {
            guard cell.isVisible || withHollow else { return }
            var seed = base
            seed.combine(kind)
            if let name { seed.combine(name) }
            sum &+= hashOfCRDTCell(cell, seed: seed, includingInvisible: withHollow)
        }
        if let cell = contents.string { addCellToEntryHash(0, nil, cell) }
        for (name, cell) in contents.hash.cells { addCellToEntryHash(1, name, cell) }
        for (name, cell) in contents.members.cells { addCellToEntryHash(3, name, cell) }
        for (name, cell) in contents.scores.cells { addCellToEntryHash(4, name, cell) }
        for (name, cell) in contents.entries.cells { addCellToEntryHash(6, name, cell) }
        if let cell = contents.expiry { addCellToEntryHash(5, nil, cell) }
        for element in contents.list.elements {
            var seed = base
            seed.combine(2)
            for step in element.position.steps {
                seed.combine(UInt64(bitPattern: step.digit))
                hashReplicaAndCounter(of: step.dot, into: &seed)
                seed.combine(step.offset)
            }
            sum &+= hashOfCRDTCell(element.cell, seed: seed)
        }
        return sum
    }

    private func hashOfCRDTCell<Value>(
        _ cell: CRDTCell<Value>, seed: StableHash, includingInvisible withHollow: Bool = false
    ) -> UInt64 {
        var sum: UInt64 = 0
        if case .one(let register) = cell { return registerHash(register, seed: seed) }
        let parts = cell.parts
        for register in parts.registers { sum &+= registerHash(register, seed: seed) }
        for total in parts.sums where !total.isFullyRemoved || withHollow {
            var hash = seed
            hashReplicaAndCounter(of: total.start, into: &hash)
            hash.combine(total.last)
            hash.combine(Value.subtractIncrements(total.total, total.floorTotal))
            // Hash a replica's increments differently if they were all removed than if they add up to zero, because clients see
            // different values in the two cases.
            if total.isFullyRemoved { hash.combine(1) }
            sum &+= hash.value
        }
        return sum
    }

    private func registerHash<Value>(_ register: TimestampedValue<Value>, seed: StableHash) -> UInt64 {
        var hash = seed
        hashReplicaAndCounter(of: register.dot, into: &hash)
        hash.combine(register.time.raw)
        register.value.combine(into: &hash)
        return hash.value
    }

    private func hashReplicaAndCounter(of dot: CompactChangeID, into hash: inout StableHash) {
        let name = replicas.names[dot.replica]
        hash.combine(name.hash)
        hash.combine(UInt64(name.epoch))
        hash.combine(dot.counter)
    }
}
