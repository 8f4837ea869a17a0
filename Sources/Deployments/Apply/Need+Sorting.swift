import Identity
import Workloads

extension Need {
    /// Sorts each item after its dependencies, and otherwise keeps the order. So no host hears of a change before that of its
    /// needs.
    package static func sorted<Item>(_ items: [Item], by spec: (Item) -> WorkloadSpec) -> [Item] {
        var left = Dictionary(items.map { (spec($0).workload, $0) }) { first, _ in first }
        var sorted: [Item] = []
        for first in items {
            // The way from `first`, with the needs of each that are still to be followed.
            var way: [(item: Item, rest: [Need])] = []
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
}
