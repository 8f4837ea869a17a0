// How long a packet takes between nodes that are spread over the world.
//
// Round trips between ten cities, in milliseconds, as IBM Cloud publishes them for its data centres
// (github.com/ibm-cloud-docs/vpc, network-latency.md, mean of September 2024).

import Primitives

package enum LatencyMap {
    package static let cities = [
        "Dallas", "Toronto", "Washington", "Frankfurt", "London", "Madrid", "Osaka", "Sydney", "Tokyo",
        "São Paulo",
    ]

    /// The matrix of round trips, above its diagonal.
    private static let rows: [[UInt64]] = [
        [34, 31, 123, 113, 116, 149, 185, 143, 145], [19, 93, 82, 108, 168, 216, 162, 129],
        [91, 76, 88, 174, 214, 166, 118], [13, 29, 233, 250, 228, 196], [27, 243, 261, 243, 186],
        [258, 275, 257, 207], [122, 9, 293], [115, 328], [284],
    ]

    /// The round trip between two nodes of one city.
    private static let near: UInt64 = 2

    /// The one-way latency for each pair of cities, in microseconds.
    package static let oneWay: [UInt64] = cities.indices.flatMap { from in
        cities.indices.map { to in
            let trip = from == to ? near : rows[min(from, to)][max(from, to) - min(from, to) - 1]
            return trip * 500
        }
    }
}
