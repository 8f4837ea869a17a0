import HostSupport

/// Statistics of the HTTP requests from one caller that matched one rule, read from a sidecar's metrics.
struct HTTPRequestStatistics: Equatable {
    struct Key: Hashable {
        let caller: String
        let port: Int
        let rule: String
    }

    private(set) var requests: Double = 0
    /// Requests with a 5xx response, or with none.
    private(set) var errors: Double = 0
    /// Requests that mesh itself has rejected as denied or invalid, normally with a 4xx response.
    private(set) var refused: Double = 0
    /// The cumulative latency histogram: maps a bound in seconds to the number of responses that took at most that long.
    private var buckets: [Double: Double] = [:]

    static func parseAll(fromMetrics metrics: String) -> [Key: HTTPRequestStatistics] {
        var all: [Key: HTTPRequestStatistics] = [:]
        for line in metrics.split(separator: "\n") where line.hasPrefix("mesh_http_") {
            guard let sample = MetricSample(parsing: line), let count = Double(sample.value),
                (0..<1e15).contains(count)
            else { continue }
            func labelValue(_ name: String) -> String? {
                sample.labels.first { $0.name == name }.flatMap { JSON(parsing: Array($0.value.utf8))?.text }
            }
            guard let caller = labelValue("peer"), let port = labelValue("port").flatMap({ Int($0) }),
                let rule = labelValue("rule")
            else { continue }
            let key = Key(caller: caller, port: port, rule: rule)
            var series: HTTPRequestStatistics = all[key] ?? HTTPRequestStatistics()
            if sample.name == "mesh_http_requests_total", let status = labelValue("status") {
                series.requests += count
                if status == "5xx" || status == "aborted" { series.errors += count }
                if status == "denied" || status == "invalid" { series.refused += count }
            } else if sample.name == "mesh_http_response_seconds_bucket",
                let bound = labelValue("le").flatMap({ Double($0) }), bound > 0
            {
                series.buckets[bound] = count
            }
            all[key] = series
        }
        return all
    }

    func subtracting(_ earlier: HTTPRequestStatistics?) -> HTTPRequestStatistics {
        guard let earlier else { return self }
        return HTTPRequestStatistics(
            requests: requests - earlier.requests, errors: errors - earlier.errors,
            refused: refused - earlier.refused,
            buckets: buckets.merging(earlier.buckets, uniquingKeysWith: -))
    }

    /// Estimates a quantile in seconds as Prometheus does, by interpolating within its bucket. Nil without responses.
    func latency(atQuantile quantile: Double) -> Double? {
        guard let total = buckets[.infinity], total > 0 else { return nil }
        var below: (bound: Double, count: Double) = (0, 0)
        for (bound, count) in buckets.sorted(by: { $0.key < $1.key }) where bound.isFinite {
            if count >= quantile * total {
                return below.bound + (bound - below.bound) * (quantile * total - below.count)
                    / (count - below.count)
            }
            below = (bound, count)
        }
        return below.bound
    }
}
