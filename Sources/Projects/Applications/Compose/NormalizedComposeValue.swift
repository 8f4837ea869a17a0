// A project in the form that `docker compose config` prints: long syntax, absolute paths, typed values, and no unused resources.

import Primitives
import Workloads

package indirect enum NormalizedComposeValue: Sendable {
    package typealias Member = (key: String, value: NormalizedComposeValue)

    case null
    case text(String)
    /// A number, `true` or `false`.
    case literal(String)
    case list([NormalizedComposeValue])
    case mapping([Member])

    package var members: [Member] { if case .mapping(let members) = self { members } else { [] } }
    package var text: String? { if case .text(let text) = self { text } else { nil } }
    package subscript(key: String) -> NormalizedComposeValue? { members.first { $0.key == key }?.value }

    var items: [NormalizedComposeValue] { if case .list(let items) = self { items } else { [] } }

    /// Builds a mapping from `pairs` in their order, omitting nil values.
    static func makeMapping(_ pairs: KeyValuePairs<String, NormalizedComposeValue?>) -> NormalizedComposeValue
    {
        .mapping(pairs.compactMap { key, value in value.map { (key, $0) } })
    }

    func addingIfAbsent(_ key: String, _ value: NormalizedComposeValue?) -> NormalizedComposeValue {
        guard let value, self[key] == nil else { return self }
        return .mapping(members + [(key, value)])
    }

    func replacing(_ key: String, by value: NormalizedComposeValue?) -> NormalizedComposeValue {
        NormalizedComposeValue.mapping(members.filter { $0.key != key }).addingIfAbsent(key, value)
    }

    var sorted: NormalizedComposeValue { .mapping(members.sorted { $0.key < $1.key }) }
}

extension NormalizedComposeValue {
    private static let numberKeys: Set<Substring> = Set(
        """
        replicas scale retries cpu_shares cpu_count cpu_percent cpu_period cpu_quota cpus pids pids_limit oom_score_adj \
        priority gw_priority parallelism max_attempts max_failure_ratio max_replicas_per_node mem_swappiness count weight
        """.split(separator: " "))
    private static let flagKeys: Set<Substring> = Set(
        """
        init privileged read_only stdin_open tty external internal attachable disable no_cache pull nocopy enable_ipv6 \
        oom_kill_disable required create_host_path attach
        """.split(separator: " "))
    /// The Boolean keys that are printed even if false, because false may differ from leaving the key out.
    private static let statedFlagKeys: Set<Substring> = [
        "init", "required", "create_host_path", "attach", "enable_ipv6",
    ]
    private static let durationKeys: Set<Substring> = Set(
        "interval timeout start_period start_interval stop_grace_period delay window monitor".split(
            separator: " "))
    private static let byteKeys: Set<Substring> = Set(
        "memory mem_limit mem_reservation memswap_limit shm_size size".split(separator: " "))
    /// The keys whose nested keys are user-chosen names.
    private static let pairKeys: Set<Substring> = Set(
        "labels annotations args sysctls options driver_opts environment additional_contexts".split(
            separator: " "))

    /// Converts a value to the type that the Compose Specification defines for `key`. Returns nil for a default value that is omitted.
    init?(_ value: ComposeValue, key: String) throws(FileLineDiagnostic) {
        if key.hasPrefix("x-") {
            self.init(asWritten: value)
            return
        }
        switch value.content {
        case .null: return nil
        case .text(let text, _):
            guard
                let typed = try NormalizedComposeValue.convertScalarToSpecifiedType(
                    text, source: value, key: key[...])
            else {
                return nil
            }
            self = typed
        case _ where NormalizedComposeValue.pairKeys.contains(key[...]):
            let pairs: [ComposeValue.Entry] = try value.keyValueEntries()
            guard !pairs.isEmpty else { return nil }
            self = NormalizedComposeValue.mapping(pairs.map { ($0.key, .text($0.value.text ?? "")) }).sorted
        case .list(let items):
            guard !items.isEmpty else { return nil }
            self = .list(
                try items.map { (item) throws(FileLineDiagnostic) in
                    try NormalizedComposeValue(item, key: "") ?? .null
                })
        case .mapping(let entries):
            var members: [Member] = []
            for entry in entries where entry.key != "extends" {
                if let member = try NormalizedComposeValue(entry.value, key: entry.key) {
                    members.append((entry.key, member))
                }
            }
            self = NormalizedComposeValue.mapping(members).sorted
        }
    }

    init(asWritten value: ComposeValue) {
        switch value.content {
        case .null: self = .null
        case .text(let text, let isPlain):
            self =
                isPlain && (["true", "false"].contains(text) || NormalizedComposeValue.isNumber(text))
                ? .literal(text) : .text(text)
        case .list(let items): self = .list(items.map(NormalizedComposeValue.init(asWritten:)))
        case .mapping(let entries):
            self =
                NormalizedComposeValue.mapping(
                    entries.map { ($0.key, NormalizedComposeValue(asWritten: $0.value)) }
                ).sorted
        }
    }

    private static func isNumber(_ text: String) -> Bool {
        Int(text).map { "\($0)" == text } ?? (Double(text).map { $0.isFinite && "\($0)" == text } == true)
    }

    private static func convertScalarToSpecifiedType(
        _ text: String, source value: ComposeValue, key: Substring
    ) throws(FileLineDiagnostic)
        -> NormalizedComposeValue?
    {
        if flagKeys.contains(key), let flag = try? value.requireBoolean(String(key)) {
            return flag || statedFlagKeys.contains(key) ? .literal("\(flag)") : nil
        }
        if key == "count", text == "all" { return .literal("-1") }
        if key == "hostname", text.isEmpty { return nil }
        if numberKeys.contains(key), let number = Double(text), number.isFinite {
            return .literal(Int(exactly: number).map { "\($0)" } ?? "\(number)")
        }
        if durationKeys.contains(key), let duration = try? ConfigurationGrammar.parseDuration(text) {
            return .text(durationText(ofMilliseconds: duration.milliseconds))
        }
        if byteKeys.contains(key), let bytes = try? value.requireByteSize(String(key)) {
            return .text("\(bytes)")
        }
        return .text(text)
    }

    /// Formats a duration as Go does: `500ms`, `1.5s`, `1m30s`, `1h0m0s`.
    private static func durationText(ofMilliseconds total: UInt64) -> String {
        guard total == 0 || total >= 1_000 else { return "\(total)ms" }
        let fraction: String =
            total % 1_000 == 0 ? "" : String("\(Double(total % 1_000) / 1_000)".dropFirst())
        return (total >= 3_600_000 ? "\(total / 3_600_000)h" : "")
            + (total >= 60_000 ? "\(total / 60_000 % 60)m" : "")
            + "\(total / 1_000 % 60)\(fraction)s"
    }
}
