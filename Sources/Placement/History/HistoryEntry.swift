// One event in the history of a host.

import Primitives

package struct HistoryEntry: Hashable, Sendable {
    package enum Kind: String, Sendable, CaseIterable {
        case start, end, health, move, change, refusal, host, trouble, alert
    }

    /// Of the last time, where the event was repeated.
    package var time: WallTime
    /// Of the first time. With the name it identifies the entry.
    package var first: WallTime
    package var count: UInt64 = 1
    /// A `Kind`, or one of a later release.
    package let kind: String
    /// `NAMESPACE/NAME`; empty for an event of a host.
    package let name: String
    /// From 0 on.
    package var instance: UInt32 = 0
    package let text: String
    /// For programs, such as `exit_code`.
    package let details: [String: String]
    /// The part that only managers may read on other hosts: a program's last words, or a check's answer.
    package var output: String

    package init(
        _ kind: Kind, _ name: String, _ text: String, output: String = "", details: [String: String] = [:],
        at time: WallTime
    ) {
        (self.time, first, self.kind, self.name) = (time, time, kind.rawValue, name)
        self.text = text.cut(to: Limits.historyTextBytesMaximum)
        self.output = output.cut(to: Limits.historyTextBytesMaximum)
        self.details = details.mapValues { $0.cut(to: 128) }
    }

    /// The text and the output.
    package var wording: String { output.isEmpty ? text : "\(text): \(output)" }

    package struct Identity: Hashable, Sendable {
        let first: WallTime
        let name: String
    }

    package var identity: Identity { Identity(first: first, name: name) }

    /// Last words may differ, since they often hold a time or a process id.
    func repeats(_ other: HistoryEntry) -> Bool {
        (kind, name, instance, text) == (other.kind, other.name, other.instance, other.text)
            && (kind != Kind.refusal.rawValue || output == other.output)
    }
}

extension HistoryEntry {
    var item: CBOR {
        .array([
            time.item, count > 1 ? first.item : .null, .unsigned(count), .text(kind), .text(name),
            .unsigned(UInt64(instance)), .text(text), .text(output),
            .map(details.map { CBOR.Pair(.text($0.key), .text($0.value)) }),
        ])
    }

    init?(_ item: CBOR) {
        guard case .array(let parts) = item, parts.count >= 9, let time = WallTime(parts[0]),
            case .unsigned(let count) = parts[2], count < 1 << 40, case .text(let kind) = parts[3],
            case .text(let name) = parts[4], case .unsigned(let instance) = parts[5],
            case .text(let text) = parts[6], case .text(let output) = parts[7]
        else { return nil }
        (self.time, first, self.count, self.kind) = (time, WallTime(parts[1]) ?? time, count, kind)
        (self.name, self.instance, self.text, self.output) = (name, UInt32(clamping: instance), text, output)
        details = parts[8].members.compactMapValues(\.asText)
    }
}

extension String {
    /// With an ellipsis where it has more bytes.
    func cut(to limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var scalars = String.UnicodeScalarView(unicodeScalars.prefix(limit))
        while String(scalars).utf8.count > limit - 3 { scalars.removeLast() }
        return String(scalars) + "…"
    }
}

extension Limits {
    /// Of an entry's text, and of its output.
    package static let historyTextBytesMaximum = 400
}
