/// A priority queue of named deadlines, with the earliest first. Setting a name again moves its deadline. A moved or removed
/// entry stays in the heap, and is skipped when it reaches the top.
///
/// The type is public, because only then can another module specialize it for its own `Name`. A public type can't use the
/// package's internal types, so `Time` is generic too.
public struct TimerQueue<Name: Hashable, Time: Comparable> {
    @usableFromInline var heap: [(time: Time, name: Name)] = []
    @usableFromInline var deadlines: [Name: Time] = [:]
    /// Whether the heap's first entry may have been moved or removed. The flag saves a lookup, because that entry is read far
    /// more often than it changes.
    @usableFromInline var mayBeStale = false

    @inlinable public init() {}

    @inlinable public subscript(name: Name) -> Time? { deadlines[name] }

    /// The earliest deadline.
    @inlinable public var next: Time? {
        mutating get {
            dropStaleEntries()
            return heap.isEmpty ? nil : heap[0].time
        }
    }

    @inlinable public mutating func set(_ name: Name, at time: Time) {
        guard deadlines.updateValue(time, forKey: name) != time else { return }
        mayBeStale = mayBeStale || heap.first?.name == name
        heap.append((time, name))
        siftUp(heap.count - 1)
        if heap.count > 64, heap.count > deadlines.count * 4 { rebuildHeap() }
    }

    @inlinable public mutating func remove(_ name: Name) {
        if deadlines.removeValue(forKey: name) != nil, heap.first?.name == name { mayBeStale = true }
    }

    /// Removes and returns the name with the earliest deadline, or returns nil if no deadline is at or before `now`.
    @inlinable public mutating func popDue(at now: Time) -> Name? {
        dropStaleEntries()
        guard !heap.isEmpty, heap[0].time <= now else { return nil }
        let first = heap[0]
        removeFirst()
        deadlines[first.name] = nil
        mayBeStale = true
        return first.name
    }

    @inlinable mutating func dropStaleEntries() {
        guard mayBeStale else { return }
        mayBeStale = false
        while let first = heap.first, deadlines[first.name] != first.time { removeFirst() }
    }

    @inlinable mutating func rebuildHeap() {
        heap = deadlines.map { ($0.value, $0.key) }.sorted { $0.0 < $1.0 }
    }

    @inlinable mutating func removeFirst() {
        heap.swapAt(0, heap.count - 1)
        heap.removeLast()
        var parent = 0
        while true {
            var least = parent
            for child in 2 * parent + 1...2 * parent + 2
            where child < heap.count && heap[child].time < heap[least].time { least = child }
            if least == parent { return }
            heap.swapAt(parent, least)
            parent = least
        }
    }

    @inlinable mutating func siftUp(_ start: Int) {
        var child = start
        while child > 0, heap[child].time < heap[(child - 1) / 2].time {
            heap.swapAt(child, (child - 1) / 2)
            child = (child - 1) / 2
        }
    }
}

extension TimerQueue: Sendable where Name: Sendable, Time: Sendable {}
