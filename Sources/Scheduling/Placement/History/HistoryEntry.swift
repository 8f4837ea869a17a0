// An event in the history of a host.

import Primitives

package struct HistoryEntry: Hashable, Sendable {
    package enum Kind: String, Sendable, CaseIterable {
        case start, end, health, move, change, refusal, host, trouble, alert
    }

    /// The time of the last occurrence, if the event was repeated.
    package var time: WallTime
    /// The time of the first occurrence. Together with `name`, it identifies the entry.
    package var first: WallTime
    package var count: UInt64 = 1
    /// The raw value of a `Kind`, or a kind from a later release.
    package let kind: String
    /// The workload as `NAMESPACE/NAME`, or empty for an event of a host.
    package let name: String
    /// The number of the workload's instance, starting at 0.
    package var instance: UInt32 = 0
    package let text: String
    /// Machine-readable details, such as `exit_code`.
    package let details: [String: String]
    /// A program's last output, or a health check's response. Among the other hosts, only the domain's managers may read this field.
    package var output: String

    package init(
        _ kind: Kind, _ name: String, _ text: String, output: String = "", details: [String: String] = [:],
        at time: WallTime
    ) {
        self.time = time
        first = time
        self.kind = kind.rawValue
        self.name = name
        self.text = text.truncated(to: Limits.historyTextBytesMaximum)
        self.output = output.truncated(to: Limits.historyTextBytesMaximum)
        self.details = details.mapValues { $0.truncated(to: 128) }
    }

    /// The entry's text followed by its output, for display.
    package var displayText: String { output.isEmpty ? text : "\(text): \(output)" }

    package struct DeduplicationKey: Hashable, Sendable {
        let first: WallTime
        let name: String
    }

    package var identity: DeduplicationKey { DeduplicationKey(first: first, name: name) }

    /// Returns whether this entry repeats `other`. The output is compared only for refusals, because other output often contains
    /// a time or a process ID.
    func isRepetition(of other: HistoryEntry) -> Bool {
        (kind, name, instance, text) == (other.kind, other.name, other.instance, other.text)
            && (kind != Kind.refusal.rawValue || output == other.output)
    }
}

extension HistoryEntry {
    var item: CBOR {
        .array([
            time.item, count > 1 ? first.item : .null, .unsigned(count), .text(kind), .text(name),
            .unsigned(UInt64(instance)), .text(text), .text(output),
            .textKeyedMap(details, as: CBOR.text),
        ])
    }

    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 9), let time = WallTime(fields[0]) else {
            return nil
        }
        self.time = time
        first = WallTime(fields[1]) ?? time
        do {
            count = try fields.unsigned(2, below: 1 << 40)
            kind = try fields.text(3)
            name = try fields.text(4)
            instance = UInt32(clamping: try fields.unsigned(5))
            text = try fields.text(6)
            output = try fields.text(7)
        } catch { return nil }
        details = fields.mapEntriesSkippingInvalid(8, as: \.asText)
    }
}

extension WallTime {
    /// Decodes a time in a history entry or an alert. Returns nil unless the time is below 2^47 milliseconds.
    init?(_ item: CBOR?) {
        guard let time = item?.asWallTime, time.milliseconds < 1 << 47 else { return nil }
        self = time
    }
}

extension String {
    /// Truncates the text with an ellipsis if it has more than `limit` bytes.
    func truncated(to limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var scalars = String.UnicodeScalarView(unicodeScalars.prefix(limit))
        while String(scalars).utf8.count > limit - 3 { scalars.removeLast() }
        return String(scalars) + "…"
    }
}

extension Limits {
    /// The size limit for an entry's text, and for its output.
    package static let historyTextBytesMaximum = 400
}
