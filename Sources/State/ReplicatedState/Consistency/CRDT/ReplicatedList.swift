/// The elements of a replicated list, ordered by position, with O(log n) lookup by position and by index.
///
/// Elements are stored in leaves of at most `leafMaximum`, and a binary indexed tree holds the leaves' element counts. An
/// insertion moves only one leaf's elements. A split or merge of leaves, which happens once in many insertions, rebuilds the
/// tree.
struct ReplicatedList: Sendable {
    static let leafMaximum = 128

    struct Element: Sendable {
        var position: LocalListPosition
        var cell: CRDTCell<ByteString>
    }

    private var leaves: [[Element]] = []
    private var counts = FenwickTree()
    private(set) var count = 0

    var isEmpty: Bool { count == 0 }

    init() {}

    /// - Parameter elements: the elements, already sorted by position.
    init(_ elements: [Element]) {
        var start = 0
        while start < elements.count {
            let end = min(start + ReplicatedList.leafMaximum / 2, elements.count)
            leaves.append(Array(elements[start..<end]))
            start = end
        }
        count = elements.count
        counts = FenwickTree(leaves.map(\.count))
    }

    var elements: [Element] { leaves.flatMap { $0 } }

    func visibleValues(_ replicas: ReplicaIndexTable) -> [ByteString] {
        leaves.flatMap { $0.compactMap { $0.cell.winningValue(replicas: replicas)?.value } }
    }

    subscript(index: Int) -> Element {
        let (leaf, offset) = counts.locateItem(at: index)
        return leaves[leaf][offset]
    }
}

// MARK: - Changes

extension ReplicatedList {
    mutating func apply(_ change: StampedCRDTOperation, _ mutations: inout [Mutation]) {
        switch change.operation.action {
        case .insert(let path, let values):
            guard let position = LocalListPosition(path, change.replicas) else { return }
            for (distance, value) in values.enumerated() {
                let register = TimestampedValue(dot: change.dot, time: change.time, value: value)
                writeElement(register, at: position.advanced(by: distance), change, &mutations)
            }
        case .setElement(let path, let value):
            guard let position = LocalListPosition(path, change.replicas) else { return }
            writeElement(
                TimestampedValue(dot: change.dot, time: change.time, value: value), at: position, change,
                &mutations)
        case .removeElements(let paths):
            for path in paths {
                guard let position = LocalListPosition(path, change.replicas) else { continue }
                removeElement(at: position, change: change, mutations: &mutations)
            }
        default: break
        }
    }

    private mutating func writeElement(
        _ register: TimestampedValue<ByteString>, at position: LocalListPosition,
        _ change: StampedCRDTOperation,
        _ mutations: inout [Mutation]
    ) {
        let key = change.operation.key
        let (leaf, offset, isThere) = findLeafAndOffset(
            position, ListPositionOrdering(replicas: change.replicas))
        guard isThere else {
            insert(Element(position: position, cell: .one(register)), inLeaf: leaf, atOffset: offset)
            if change.producesMutations {
                mutations.appendListInsertion(
                    key: key, index: index(of: position, change.replicas), value: register.value)
            }
            return
        }
        let before = leaves[leaf][offset].cell.winningValue(replicas: change.replicas)?.value
        leaves[leaf][offset].cell.applyWrite(register, context: change.context)
        let after = leaves[leaf][offset].cell.winningValue(replicas: change.replicas)?.value
        guard change.producesMutations, let after, after != before else { return }
        mutations.append(.setElement(key, index: counts.prefixSum(before: leaf) + offset, after))
    }

    private mutating func removeElement(
        at position: LocalListPosition, change: StampedCRDTOperation, mutations: inout [Mutation]
    ) {
        let (leaf, offset, isThere) = findLeafAndOffset(
            position, ListPositionOrdering(replicas: change.replicas))
        guard isThere else { return }
        let before = leaves[leaf][offset].cell.winningValue(replicas: change.replicas)?.value
        leaves[leaf][offset].cell.removeChanges(coveredBy: change.context)
        let index = counts.prefixSum(before: leaf) + offset
        if leaves[leaf][offset].cell.isEmpty {
            removeFromLeaf(leaf, atOffset: offset)
            if change.producesMutations {
                mutations.appendListRemoval(key: change.operation.key, index: index)
            }
        } else if change.producesMutations,
            let after = leaves[leaf][offset].cell.winningValue(replicas: change.replicas)?.value,
            after != before
        {
            mutations.append(.setElement(change.operation.key, index: index, after))
        }
    }

    /// Removes from every element the writes that the author of `change` had seen (its causal context). An element with no writes
    /// left is removed.
    mutating func removeCausallyCoveredChanges(_ change: StampedCRDTOperation, _ mutations: inout [Mutation])
    {
        guard count > 0 else { return }
        var left: [Element] = []
        for element in elements {
            var element = element
            let before = element.cell.winningValue(replicas: change.replicas)?.value
            element.cell.removeChanges(coveredBy: change.context)
            if element.cell.isEmpty {
                if change.producesMutations {
                    mutations.appendListRemoval(key: change.operation.key, index: left.count)
                }
                continue
            }
            if change.producesMutations,
                let after = element.cell.winningValue(replicas: change.replicas)?.value,
                after != before
            {
                mutations.append(.setElement(change.operation.key, index: left.count, after))
            }
            left.append(element)
        }
        self = ReplicatedList(left)
    }
}

// MARK: - Leaves

extension ReplicatedList {
    /// Returns the leaf and offset at which the position is stored, or would be inserted.
    private func findLeafAndOffset(_ position: LocalListPosition, _ order: ListPositionOrdering) -> (
        leaf: Int, offset: Int, isThere: Bool
    ) {
        // Binary search for the last leaf that doesn't begin after the position.
        var low = 0
        var high = leaves.count
        while low < high {
            let middle = (low + high) / 2
            if order.precedes(position, leaves[middle][0].position) {
                high = middle
            } else {
                low = middle + 1
            }
        }
        guard low > 0 else { return (0, 0, false) }
        let leaf = low - 1
        low = 0
        high = leaves[leaf].count
        while low < high {
            let middle = (low + high) / 2
            if order.precedes(leaves[leaf][middle].position, position) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        let isThere = low < leaves[leaf].count && order.compare(leaves[leaf][low].position, position) == 0
        return (leaf, low, isThere)
    }

    private func index(of position: LocalListPosition, _ replicas: ReplicaIndexTable) -> Int {
        let (leaf, offset, _) = findLeafAndOffset(position, ListPositionOrdering(replicas: replicas))
        return counts.prefixSum(before: leaf) + offset
    }

    private mutating func insert(_ element: Element, inLeaf leaf: Int, atOffset offset: Int) {
        count += 1
        guard leaf < leaves.count else {
            leaves.append([element])
            counts = FenwickTree(leaves.map(\.count))
            return
        }
        leaves[leaf].insert(element, at: offset)
        guard leaves[leaf].count > ReplicatedList.leafMaximum else { return counts.add(1, at: leaf) }
        // Split a leaf in half, except after an append at the list's end, which leaves the old leaf full.
        let isAtEnd = leaf == leaves.count - 1 && offset == leaves[leaf].count - 1
        let half = isAtEnd ? leaves[leaf].count - 1 : leaves[leaf].count / 2
        leaves.insert(Array(leaves[leaf][half...]), at: leaf + 1)
        // Copy the remaining elements to release memory, because the last insertion has doubled the leaf's capacity.
        leaves[leaf] = Array(leaves[leaf][..<half])
        counts = FenwickTree(leaves.map(\.count))
    }

    private mutating func removeFromLeaf(_ leaf: Int, atOffset offset: Int) {
        count -= 1
        leaves[leaf].remove(at: offset)
        counts.add(-1, at: leaf)
        let next = leaf + 1
        if leaves[leaf].isEmpty {
            leaves.remove(at: leaf)
        } else if next < leaves.count,
            leaves[leaf].count + leaves[next].count <= ReplicatedList.leafMaximum / 2
        {
            leaves[leaf] += leaves[next]
            leaves.remove(at: next)
        } else {
            return
        }
        counts = FenwickTree(leaves.map(\.count))
    }
}

extension [Mutation] {
    fileprivate mutating func appendListInsertion(key: ByteString, index: Int, value: ByteString) {
        // Pop the previous insertion mutation before extending it, so that copy-on-write doesn't copy its elements.
        var run = popAdjacentListInsertion(into: key, endingAt: index) ?? (index, [])
        run.1.append(value)
        append(.insertElements(key, index: run.0, run.1))
    }

    private mutating func popAdjacentListInsertion(into key: ByteString, endingAt index: Int) -> (
        Int, [ByteString]
    )? {
        guard case .insertElements(key, index: let start, let values)? = last, start + values.count == index
        else { return nil }
        removeLast()
        return (start, values)
    }

    fileprivate mutating func appendListRemoval(key: ByteString, index: Int) {
        if case .removeElements(key, index: index, let count)? = last {
            removeLast()
            append(.removeElements(key, index: index, count: count + 1))
        } else {
            append(.removeElements(key, index: index, count: 1))
        }
    }
}

/// A binary indexed (Fenwick) tree over counts: gives prefix sums, and locates the nth item.
struct FenwickTree: Sendable {
    private var tree: [Int] = []

    init() {}

    init(_ counts: [Int]) {
        tree = counts
        for index in tree.indices {
            let parent = index | (index + 1)
            if parent < tree.count { tree[parent] += tree[index] }
        }
    }

    mutating func add(_ amount: Int, at index: Int) {
        var index = index
        while index < tree.count {
            tree[index] += amount
            index |= index + 1
        }
    }

    /// Returns the sum of the counts before `index`.
    func prefixSum(before index: Int) -> Int {
        var sum = 0
        var end = index
        while end > 0 {
            sum += tree[end - 1]
            end &= end - 1
        }
        return sum
    }

    /// Treats each count as a bucket of items. Returns the position of the bucket that contains the `index`th item, and the
    /// item's offset within that bucket.
    func locateItem(at index: Int) -> (position: Int, offset: Int) {
        var position = 0
        var rest = index
        var step = 1
        while step * 2 <= tree.count { step *= 2 }
        while step > 0 {
            let next = position + step
            if next <= tree.count, tree[next - 1] <= rest {
                rest -= tree[next - 1]
                position = next
            }
            step /= 2
        }
        return (position, rest)
    }
}
