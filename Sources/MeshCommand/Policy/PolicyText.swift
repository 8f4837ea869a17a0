// Formats a `PolicyDocument` as a policy file that compiles back to the same rules and settings. Traffic splits become comments.

import Applications
import ConfigFiles
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

enum PolicyText {
    static func file(_ document: PolicyDocument) -> String {
        let keys = document.freshnessKeys.map(\.bytes.hex)
        return """
            mesh-policy: 1
            mode: \(document.mode.name)
            unmatched: \(document.unmatched.name)

            """ + (document.discovery == .configs ? "" : "discover: \(document.discovery.name)\n")
                + (keys.isEmpty ? "" : "freshness: {keys: [\(keys.joined(separator: ", "))]}\n")
                + list("rules", document.allRules.map(rule))
                + list("revoke", document.revocations.map(revocation))
                + list("locks", document.locks.map(lock))
                + document.splits.map { "# mesh policy split \($0.workload) \($0.argumentText)\n" }.joined()
    }

    private static func list(_ key: String, _ entries: [String]) -> String {
        entries.isEmpty ? "" : "\(key):\n" + entries.map { "  - \($0)\n" }.joined()
    }

    static func rule(_ rule: PolicyRule) -> String {
        var conditions: [String] = []
        if rule.from != .anyone { conditions.append("from: \(party(rule.from))") }
        if rule.to != .anyone { conditions.append("to: \(party(rule.to))") }
        if let ports = rule.ports {
            conditions.append("ports: [\(ports.map(String.init).joined(separator: ", "))]")
        }
        if let named = rule.protocol { conditions.append("protocol: \(named)") }
        if let topics = rule.topics { conditions.append("topics: \(texts(topics))") }
        if let channels = rule.channels { conditions.append("channels: \(texts(channels))") }
        if let requests = rule.requests {
            conditions.append("requests: \(texts(requests.map(\.description)))")
        }
        if !rule.window.isAlways { conditions.append("window: \(window(rule.window))") }
        return "{name: \(ConfigYAMLWriter.scalarText(rule.name)), \(rule.action.name): "
            + "{\(conditions.joined(separator: ", "))}}"
    }

    private static func party(_ party: PolicyRule.WorkloadMatcher) -> String {
        let names = texts(party.patterns.map(\.description))
        var conditions: [String] = []
        if !party.labels.isEmpty {
            let labels = party.labels.sorted { $0.key < $1.key }
                .map { "\(ConfigYAMLWriter.scalarText($0.key)): \(ConfigYAMLWriter.scalarText($0.value))" }
            conditions.append("labels: {\(labels.joined(separator: ", "))}")
        }
        if let versions = party.versions { conditions.append("version: \(texts(versions))") }
        if let digests = party.executables { conditions.append("digest: \(texts(digests.map(\.hex)))") }
        if party.believesOwnWord { conditions.append("self: true") }
        guard !conditions.isEmpty else { return names }
        return "{name: \(names), \(conditions.joined(separator: ", "))}"
    }

    private static func texts(_ texts: [String]) -> String {
        texts.count == 1
            ? ConfigYAMLWriter.scalarText(texts[0])
            : "[\(texts.map(ConfigYAMLWriter.scalarText).joined(separator: ", "))]"
    }

    private static func window(_ window: PolicyRule.TimeWindow) -> String {
        var parts: [String] = []
        if let start = window.notBefore { parts.append("from: \(time(start))") }
        if let end = window.notAfter { parts.append("until: \(time(end))") }
        if let daily = window.daily {
            parts.append("daily: \"\(minute(daily.start))-\(minute(daily.end))\"")
        }
        return "{\(parts.joined(separator: ", "))}"
    }

    private static func minute(_ minute: UInt16) -> String {
        func two(_ value: UInt16) -> String { value < 10 ? "0\(value)" : "\(value)" }
        return "\(two(minute / 60)):\(two(minute % 60))"
    }

    private static func revocation(_ revocation: PolicyRevocation) -> String {
        let subject =
            switch revocation.subject {
            case .identity(let name): "identity: \(name)"
            case .instance(let id): "instance: \(ConfigYAMLWriter.scalarText(id.description))"
            case .issuer(let keyID): "issuer: \(ConfigYAMLWriter.scalarText(keyID.hex))"
            case .serial(let serial): "serial: \(serial)"
            }
        return "{\(subject)\(reason(revocation.reason))}"
    }

    private static func lock(_ lock: PolicyLock) -> String {
        "{identity: \(ConfigYAMLWriter.scalarText(lock.pattern.description)), until: \(time(lock.until))"
            + "\(reason(lock.reason))}"
    }

    private static func reason(_ text: String) -> String {
        text.isEmpty ? "" : ", reason: \(ConfigYAMLWriter.scalarText(text))"
    }

    /// Formats a time in quotes, so that other YAML parsers don't convert it to their own timestamp type.
    static func time(_ time: WallTime) -> String { "\"\(WallTime.rfc3339(seconds: Int(time.seconds)))\"" }
}
