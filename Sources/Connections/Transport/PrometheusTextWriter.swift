// Prometheus' text format (version 0.0.4), as `promtool check metrics` accepts it.

package enum MetricKind: String, Sendable { case counter, gauge, histogram }

/// Writes metric families in sequence, with each family's samples grouped together as the format requires.
package struct PrometheusTextWriter: Sendable {
    package private(set) var text = ""

    package init() {}

    package static let contentType = "text/plain; version=0.0.4; charset=utf-8"

    /// Writes a metric family, unless it has no samples.
    ///
    /// - Parameters:
    ///   - name: the metric's name, which must end in `_total` for a counter.
    ///   - body: a closure that adds the family's samples.
    package mutating func addFamily(
        _ name: String, _ kind: MetricKind, _ help: String, _ body: (inout MetricFamily) -> Void
    ) {
        var family = MetricFamily(name: name)
        body(&family)
        guard !family.text.isEmpty else { return }
        text += "# HELP \(name) \(help)\n# TYPE \(name) \(kind.rawValue)\n" + family.text
    }

    /// Writes a metric family that has a single sample without labels.
    package mutating func addSingleSample(
        _ name: String, _ kind: MetricKind, _ help: String, _ value: some BinaryInteger
    ) {
        addFamily(name, kind, help) { $0.addSample([], value) }
    }
}

package struct MetricFamily: Sendable {
    fileprivate let name: String
    fileprivate var text = ""

    fileprivate init(name: String) { self.name = name }

    /// Adds a series. No two samples of a family may have the same labels.
    package mutating func addSample(_ labels: [(String, String)], _ value: some BinaryInteger) {
        appendSampleLine(labels, String(value))
    }

    package mutating func addSample(_ labels: [(String, String)], seconds value: Double) {
        appendSampleLine(labels, "\(value)")
    }

    /// Adds a histogram.
    ///
    /// - Parameter buckets: each upper bound with its cumulative count. The last bound must be `+Inf`.
    package mutating func addHistogram(
        _ labels: [(String, String)], buckets: [(bound: String, count: UInt64)], sum: Double
    ) {
        for bucket in buckets {
            appendSampleLine(labels + [("le", bucket.bound)], String(bucket.count), suffix: "_bucket")
        }
        appendSampleLine(labels, "\(sum)", suffix: "_sum")
        appendSampleLine(labels, String(buckets.last?.count ?? 0), suffix: "_count")
    }

    private mutating func appendSampleLine(_ labels: [(String, String)], _ value: String, suffix: String = "")
    {
        text += name + suffix
        if !labels.isEmpty {
            text += "{"
            text += labels.map { "\($0)=\"\(MetricFamily.escapeLabelValue($1))\"" }.joined(separator: ",")
            text += "}"
        }
        text += " \(value)\n"
    }

    private static func escapeLabelValue(_ value: String) -> String {
        var out: [UInt8] = []
        for byte in value.utf8 {
            switch byte {
            case UInt8(ascii: "\\"), UInt8(ascii: "\""): out += [UInt8(ascii: "\\"), byte]
            case UInt8(ascii: "\n"): out += Array("\\n".utf8)
            default: out.append(byte)
            }
        }
        return String(decoding: out, as: UTF8.self)
    }
}
