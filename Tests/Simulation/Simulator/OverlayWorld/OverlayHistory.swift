// The steps of an OverlayWorld's history, and the resulting figures.

import Primitives

/// How fast updates spread, and their cost for each node.
package struct OverlayFigures {
    /// The percentage of live honest nodes that were reached, by tenths of a second.
    package var reach: [Double] = []
    /// Seconds until 99 and 99.9 % had it; nil: never.
    package var to99: Double?
    package var to999: Double?
    /// Live nodes that have neither an update nor its successor, summed over all updates.
    package let missing: Int

    init(_ items: [OverlayItem], missing: Int) {
        self.missing = missing
        var sums = [Int](repeating: 0, count: 300)
        for item in items {
            var sum = 0
            for tenth in sums.indices {
                sum += item.arrivals[tenth]
                sums[tenth] += sum
            }
        }
        let all = items.reduce(missing) { $0 + $1.arrivals.reduce(0, +) }
        reach = sums.map { 100 * Double($0) / Double(max(1, all)) }
        to99 = reach.firstIndex { $0 >= 99 }.map { Double($0 + 1) / 10 }
        to999 = reach.firstIndex { $0 >= 99.9 }.map { Double($0 + 1) / 10 }
    }
}

/// Median, 99th percentile and maximum.
package struct OverlaySpread: CustomStringConvertible {
    package let median: Double
    package let high: Double
    package let most: Double

    package init(_ values: [Double]) {
        let values = values.sorted()
        median = values.isEmpty ? 0 : values[values.count / 2]
        high = values.isEmpty ? 0 : values[min(values.count - 1, values.count * 99 / 100)]
        most = values.last ?? 0
    }

    package var description: String {
        "median \(Int(median.rounded())), p99 \(Int(high.rounded())), most \(Int(most.rounded()))"
    }
}

extension OverlayWorld {
    /// Honest nodes of the first domain that live.
    package var living: Int {
        nodes.reduce(0) { $0 + ($1.isAlive && $1.isHonest && $1.domain == 0 ? 1 : 0) }
    }

    /// A random live honest node.
    package mutating func someone() -> Int {
        while true {
            let index = Int(random.next() % UInt64(nodes.count))
            if nodes[index].isAlive, nodes[index].isHonest, nodes[index].domain == 0 { return index }
        }
    }

    /// Nodes find each other, and their links become a tree.
    package mutating func form(seconds: Int = 20, updates: Int = 20) {
        run(milliseconds: UInt32(seconds) * 1_000)
        tell(updates, every: 500)
    }

    /// Publishes `count` updates in sequence, from random honest nodes.
    @discardableResult
    package mutating func tell(_ count: Int, every milliseconds: UInt32, then rest: UInt32 = 0)
        -> OverlayFigures
    {
        let first = items.count
        for number in 0..<count {
            publish(number % settings.subjects, by: someone())
            run(milliseconds: milliseconds)
        }
        run(milliseconds: rest)
        return figures(since: first)
    }

    /// The figures for all updates from index `first` on.
    package func figures(since first: Int) -> OverlayFigures {
        let told = items[first...].filter { $0.isGenuine && $0.domain == 0 }
        return OverlayFigures(Array(told), missing: told.reduce(0) { $0 + lacking($1) })
    }

    private func lacking(_ item: OverlayItem) -> Int {
        var count = 0
        // By index, since copying a whole node is expensive.
        for index in nodes.indices
        where nodes[index].isAlive && nodes[index].isHonest && nodes[index].domain == 0 {
            let held = nodes[index].held[item.subject]
            if held == 0 || items[Int(held - 1)].order < item.order { count += 1 }
        }
        return count
    }

    /// Counts what is sent and received from now on.
    package mutating func reset() {
        for index in nodes.indices {
            nodes[index].sentBytes = 0
            nodes[index].receivedBytes = 0
            nodes[index].sentMessages = 0
        }
    }

    /// Kills about this percentage of the nodes silently.
    package mutating func lose(percent: UInt64) {
        for index in nodes.indices where random.next() % 100 < percent { kill(index, silently: true) }
    }

    /// The number of live honest nodes whose updates differ from the most common set.
    package var differing: Int {
        var counts: [[UInt32]: Int] = [:]
        for node in nodes where node.isAlive && node.isHonest && node.domain == 0 {
            counts[node.held, default: 0] += 1
        }
        return counts.values.reduce(0, +) - (counts.values.max() ?? 0)
    }
}
