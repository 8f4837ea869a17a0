import Identity
import Workloads

extension StartDependency {
    /// Sorts the items so that each comes after its dependencies, and otherwise preserves their order. Workloads are deployed in
    /// this sequence, so that a host learns of a change to a dependency before a change to its dependents.
    package static func sorted<Item>(_ items: [Item], by spec: (Item) -> WorkloadSpec) -> [Item] {
        var left = Dictionary(items.map { (spec($0).workload, $0) }) { first, _ in first }
        var sorted: [Item] = []
        for first in items {
            // The depth-first search stack, starting at `first`, with each item's unvisited dependencies.
            var way: [(item: Item, rest: [StartDependency])] = []
            var next: WorkloadName? = spec(first).workload
            repeat {
                if let name = next, let item = left.removeValue(forKey: name) {
                    way.append((item, spec(item).needs.reversed()))
                }
                next = way.isEmpty ? nil : way[way.count - 1].rest.popLast()?.workload
                if next == nil, let done = way.popLast() { sorted.append(done.item) }
            } while !way.isEmpty
        }
        return sorted
    }

    /// Groups workloads into levels in shutdown order: each workload is in an earlier level than its dependencies.
    package static func shutdownLevels(of names: [WorkloadName], among specs: [WorkloadSpec])
        -> [[WorkloadName]]
    {
        var depths: [WorkloadName: Int] = [:]
        for spec in sorted(specs, by: { $0 }) {
            depths[spec.workload] = spec.needs.compactMap { depths[$0.workload].map { $0 + 1 } }.max() ?? 0
        }
        return Dictionary(grouping: names) { depths[$0] ?? 0 }.sorted { $0.key > $1.key }.map(\.value)
    }
}
