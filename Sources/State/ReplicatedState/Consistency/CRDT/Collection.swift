/// The CRDT cells of a hash, a set or a sorted set, keyed by field or member.
struct CellCollection<Value: CellValue>: Sendable {
    private(set) var cells: [ByteString: Cell<Value>] = [:]
    /// The number of cells that are invisible to clients.
    private(set) var hollow = 0
    /// The number of cells that aren't a single plain value, because they have sums of increments or several concurrent values.
    private(set) var compound = 0

    var visibleCount: Int { cells.count - hollow }
    var isEmpty: Bool { cells.isEmpty }

    subscript(name: ByteString) -> Cell<Value>? { cells[name] }

    /// Modifies one cell. The cell is created if it doesn't exist, and removed if it becomes empty.
    mutating func modifyCell(_ name: ByteString, _ body: (inout Cell<Value>) -> Void) {
        guard let index = cells.index(forKey: name) else {
            var cell = Cell<Value>.many(.init())
            body(&cell)
            if !cell.isEmpty { insert(name, cell) }
            return
        }
        adjustCounts(cells.values[index], -1)
        body(&cells.values[index])
        if cells.values[index].isEmpty {
            cells.remove(at: index)
        } else {
            adjustCounts(cells.values[index], 1)
        }
    }

    private mutating func adjustCounts(_ cell: Cell<Value>, _ step: Int) {
        guard case .many = cell else { return }
        compound += step
        if !cell.isVisible { hollow += step }
    }

    /// Adds a cell under a name that has none yet.
    mutating func insert(_ name: ByteString, _ cell: Cell<Value>) {
        cells[name] = cell
        adjustCounts(cell, 1)
    }

    /// Removes from every cell the changes that the causal context covers.
    ///
    /// - Returns: the sorted names of the cells that may have changed if `reports` is true; otherwise an empty array.
    mutating func removeAll(_ context: CausalContext, reports: Bool) -> [ByteString] {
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
                left.remove(context)
                if !left.isEmpty { insert(name, left) }
            }
            if reports { changed.append(name) }
        }
        if reports { changed.sort() }
        return changed
    }

    var names: [ByteString] { cells.keys.sorted() }

    /// Returns the current state of every cell's increment sums. An operation that removes the collection carries these states,
    /// so that other replicas keep concurrent increments.
    func resets(_ replicas: ReplicaTable) -> [ObservedSum] {
        var resets: [ObservedSum] = []
        for (_, cell) in cells {
            if case .many = cell { resets += cell.resets(replicas) }
        }
        return resets
    }
}
