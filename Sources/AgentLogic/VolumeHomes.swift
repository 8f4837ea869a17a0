// The homes of volumes during one `mesh apply`: those of standing orders, and those that it has just chosen.

import Workloads

package struct VolumeHomes {
    /// A volume has several homes only where earlier releases have made a second volume of its name.
    private var homes: [String: Set<String>] = [:]
    /// For each volume, the volumes of the applied workloads that have it.
    private var neighbours: [String: Set<String>] = [:]

    /// How many new workloads each host has got.
    var chosen: [String: Int] = [:]

    /// - Parameter applied: the volumes of each applied workload.
    package init(standing works: [PlacedList.Work], applied: [[String]]) {
        for work in works { note(work.volumes, on: work.home) }
        for volumes in applied {
            for volume in volumes { neighbours[volume, default: []].formUnion(volumes) }
        }
    }

    package mutating func note(_ volumes: [String], on home: String) {
        for volume in volumes where !home.isEmpty { homes[volume, default: []].insert(home) }
    }

    /// The hosts that have all of these volumes that have a home; nil where none has one.
    package func hosts(of volumes: [String]) -> Set<String>? {
        let known = volumes.compactMap { homes[$0] }
        return known.first.map { known.reduce($0) { $0.intersection($1) } }
    }

    /// These volumes, and all that applied workloads tie to them.
    package func group(of volumes: [String]) -> [String] {
        var (found, rest) = (Set(volumes), volumes)
        while let volume = rest.popLast() {
            rest += (neighbours[volume] ?? []).filter { found.insert($0).inserted }
        }
        return found.sorted()
    }

    /// A home of each of these volumes that has one.
    func each(of volumes: [String]) -> [(volume: String, host: String)] {
        Set(volumes).sorted().compactMap { volume in homes[volume]?.min().map { (volume, $0) } }
    }
}
