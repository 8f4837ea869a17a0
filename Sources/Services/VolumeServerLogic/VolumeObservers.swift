// The snapshots in progress on a volume server: the changes that each has yet to read, and the requests that each holds back.

package struct VolumeObservers {
    private struct Observer {
        let volumes: Set<FUSEName>
        var changes: ChangedRanges = ChangedRanges()
        /// The encoded requests that wait for the freeze to end, or nil if the volumes aren't frozen. The kernel limits their number.
        var parked: [[UInt8]]?
    }

    private var observers: [Int32: Observer] = [:]

    package init() {}

    package var isEmpty: Bool { observers.isEmpty }

    package mutating func add(_ id: Int32, volumes: [String]) {
        observers[id] = Observer(volumes: Set(volumes.map { FUSEName($0.utf8CString) }))
    }

    /// Removes an observer, which must not be frozen.
    package mutating func remove(_ id: Int32) { observers[id] = nil }

    package mutating func record(_ range: ChangedRange, inVolume volume: FUSEName?) {
        for id in ids(observing: volume) { observers[id]?.changes.insert(range) }
    }

    package mutating func takeChanges(of id: Int32, about count: Int) -> [ChangedRange]? {
        observers[id]?.changes.take(about: count)
    }

    // MARK: Freezes

    package mutating func freeze(_ id: Int32) {
        if observers[id]?.parked == nil { observers[id]?.parked = [] }
    }

    /// Stores a request that would change the volume, if the volume is frozen. Returns whether the request was stored.
    package mutating func parkIfFrozen(_ request: UnsafeRawBufferPointer, inVolume volume: FUSEName?) -> Bool
    {
        guard let id = ids(observing: volume).first(where: { observers[$0]?.parked != nil }) else {
            return false
        }
        observers[id]?.parked?.append(Array(request))
        return true
    }

    /// Ends a freeze, and returns the requests that must now be applied.
    package mutating func thaw(_ id: Int32) -> [[UInt8]] {
        defer { observers[id]?.parked = nil }
        return observers[id]?.parked ?? []
    }

    /// A file whose volume is unknown concerns every observer.
    private func ids(observing volume: FUSEName?) -> [Int32] {
        observers.filter { volume.map($0.value.volumes.contains) ?? true }.keys.sorted()
    }
}
