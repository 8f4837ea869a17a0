// Request counts and latencies. Their metric labels never contain text from a request.

import Primitives
import Transport

enum RequestOutcome: Int, CaseIterable {
    case upgraded, success, redirection, clientError, serverError, denied, invalid, aborted

    init(status: Int) { self = RequestOutcome(rawValue: min(status / 100, 5) - 1) ?? .serverError }

    var label: String {
        switch self {
        case .denied: "denied"
        case .invalid: "invalid"
        case .aborted: "aborted"
        default: "\(rawValue + 1)xx"
        }
    }
}

struct RequestCounts: Equatable {
    /// The upper bounds of the latency buckets, in microseconds.
    static let bounds: [UInt64] = [
        250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 5_000_000,
        10_000_000, 60_000_000, .max,
    ]

    /// The request count for each outcome, indexed by `RequestOutcome`.
    var outcomes: [UInt64] = RequestOutcome.allCases.map { _ in 0 }
    var buckets: [UInt64] = bounds.map { _ in 0 }
    var microseconds: UInt64 = 0

    mutating func add(_ outcome: RequestOutcome, latency: MonotonicTime.Duration?) {
        outcomes[outcome.rawValue] += 1
        guard let time = latency.map({ $0.nanoseconds / 1_000 }),
            let bucket = Self.bounds.firstIndex(where: { time <= $0 })
        else { return }
        buckets[bucket] += 1
        microseconds &+= time
    }

    mutating func add(_ other: RequestCounts) {
        outcomes = zip(outcomes, other.outcomes).map(&+)
        buckets = zip(buckets, other.buckets).map(&+)
        microseconds &+= other.microseconds
    }
}

/// The sidecar's request totals, which survive a restart of the HTTP process.
struct RequestMetrics {
    private struct Key: Hashable {
        let peer: String
        let port: UInt16
        let rule: String

        var labels: [(String, String)] { [("peer", peer), ("port", "\(port)"), ("rule", rule)] }
    }

    private var totals: [Key: RequestCounts] = [:]

    mutating func add(_ counts: RequestCounts, peer: String, port: UInt16, rule: String) {
        var key = Key(peer: peer, port: port, rule: rule)
        if totals[key] == nil, totals.count >= Limits.metricSeriesMaximum {
            key = Key(peer: "other", port: port, rule: "other")
        }
        totals[key, default: RequestCounts()].add(counts)
    }

    func write(to text: inout PrometheusTextWriter) {
        let series: [(key: Key, value: RequestCounts)] = totals.sorted {
            ($0.key.peer, $0.key.port, $0.key.rule) < ($1.key.peer, $1.key.port, $1.key.rule)
        }
        text.addFamily("mesh_http_requests_total", .counter, "Requests to HTTP ports, by their outcome.") {
            family in
            for (key, counts) in series {
                for (outcome, count) in zip(RequestOutcome.allCases, counts.outcomes) where count > 0 {
                    family.addSample(key.labels + [("status", outcome.label)], count)
                }
            }
        }
        text.addFamily(
            "mesh_http_response_seconds", .histogram,
            "Time from a request's headers to its response's headers."
        ) { family in
            for (key, counts) in series where counts.buckets.contains(where: { $0 > 0 }) {
                var total: UInt64 = 0
                let buckets: [(bound: String, count: UInt64)] = zip(RequestCounts.bounds, counts.buckets).map
                { bound, count in
                    total &+= count
                    return (bound == .max ? "+Inf" : "\(Double(bound) / 1e6)", total)
                }
                family.addHistogram(key.labels, buckets: buckets, sum: Double(counts.microseconds) / 1e6)
            }
        }
    }
}
