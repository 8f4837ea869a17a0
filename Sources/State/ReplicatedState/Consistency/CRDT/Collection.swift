/// The CRDT cells of a hash, a set, a sorted set or a stream, keyed by field, member or entry id.
struct CRDTCellCollection<Value: CRDTCellValue>: Sendable {
    private(set) var cells: [ByteString: CRDTCell<Value>] = [:]
    /// The number of cells that are invisible to clients.
    private(set) var hollow = 0
    /// The number of fields or members that hold more than a single plain value: counter increments, or several concurrent values.
    private(set) var compound = 0

    var visibleCount: Int { cells.count - hollow }
    var isEmpty: Bool { cells.isEmpty }

    subscript(name: ByteString) -> CRDTCell<Value>? { cells[name] }

    /// Modifies one cell. The cell is created if it doesn't exist, and removed if it becomes empty.
    mutating func modifyCell(_ name: ByteString, _ body: (inout CRDTCell<Value>) -> Void) {
        guard let index = cells.index(forKey: name) else {
            var cell = CRDTCell<Value>.many(.init())
            body(&cell)
            if !cell.isEmpty { insert(name, cell) }
            return
        }
        adjustCompoundAndInvisibleCounts(for: cells.values[index], by: -1)
        body(&cells.values[index])
        if cells.values[index].isEmpty {
            cells.remove(at: index)
        } else {
            adjustCompoundAndInvisibleCounts(for: cells.values[index], by: 1)
        }
    }

    private mutating func adjustCompoundAndInvisibleCounts(for cell: CRDTCell<Value>, by step: Int) {
        guard case .many = cell else { return }
        compound += step
        if !cell.isVisible { hollow += step }
    }

    /// Adds a cell under a name that has none yet.
    mutating func insert(_ name: ByteString, _ cell: CRDTCell<Value>) {
        cells[name] = cell
        adjustCompoundAndInvisibleCounts(for: cell, by: 1)
    }

    /// Removes from every cell the changes that the causal context covers.
    ///
    /// - Returns: the sorted names of the cells that may have changed if `reports` is true; otherwise an empty array.
    mutating func removeChanges(coveredBy context: CausalContext, returningNames reports: Bool)
        -> [ByteString]
    {
        var changed: [ByteString] = []
        let old = cells
        cells = [:]
        hollow = 0
        compound = 0
        for (name, cell) in old {
            if case .one(let register) = cell {
                if !context.covers(register.dot) {
                    cells[name] = cell
                    continue
                }
            } else {
                var left = cell
                left.removeChanges(coveredBy: context)
                if !left.isEmpty { insert(name, left) }
            }
            if reports { changed.append(name) }
        }
        if reports { changed.sort() }
        return changed
    }

    var names: [ByteString] { cells.keys.sorted() }

    /// Returns the current totals of the counter increments in this collection. An operation that removes the collection includes
    /// these totals. Other replicas can then keep the increments that were concurrent with the removal.
    func currentIncrementSums(_ replicas: ReplicaIndexTable) -> [ObservedCounterTotal] {
        var resets: [ObservedCounterTotal] = []
        for (_, cell) in cells {
            if case .many = cell { resets += cell.currentSumStates(replicas: replicas) }
        }
        return resets
    }
}
