// Formats a `PolicyDocument` as a policy file that compiles back to the same rules and settings. Traffic splits and links become
// comments.

import Applications
import ConfigFiles
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

enum PolicyText {
    static func fileText(_ document: PolicyDocument) -> String {
        let keys = document.freshnessKeys.map(\.bytes.hex)
        return """
            mesh-policy: 1
            mode: \(document.mode.name)
            unmatched: \(document.unmatched.name)

            """ + (document.discovery == .configs ? "" : "discover: \(document.discovery.name)\n")
                + (keys.isEmpty ? "" : "freshness: {keys: [\(keys.joined(separator: ", "))]}\n")
                + yamlList("rules", document.allRules.map(ruleText))
                + yamlList("revoke", document.revocations.map(revocationText))
                + yamlList("locks", document.locks.map(policyLockText))
                + document.splits.map { "# mesh policy split \($0.workload) \($0.argumentText)\n" }.joined()
                + linksComment(document)
    }

    private static func linksComment(_ document: PolicyDocument) -> String {
        let pools: [String] = Set(document.links.map(\.pool.description)).sorted()
        guard !pools.isEmpty else { return "" }
        return
            "# linked pools: \(pools.joined(separator: ", ")). Links aren't part of this file, and mesh policy apply keeps them.\n"
    }

    private static func yamlList(_ key: String, _ entries: [String]) -> String {
        entries.isEmpty ? "" : "\(key):\n" + entries.map { "  - \($0)\n" }.joined()
    }

    static func ruleText(_ rule: PolicyRule) -> String {
        var conditions: [String] = []
        if rule.from != .anyone { conditions.append("from: \(workloadMatcherText(rule.from))") }
        if rule.to != .anyone { conditions.append("to: \(workloadMatcherText(rule.to))") }
        if let ports = rule.ports {
            conditions.append("ports: [\(ports.map(String.init).joined(separator: ", "))]")
        }
        if let named = rule.protocol { conditions.append("protocol: \(named)") }
        if let topics = rule.topics { conditions.append("topics: \(yamlScalarOrList(topics))") }
        if let channels = rule.channels { conditions.append("channels: \(yamlScalarOrList(channels))") }
        if let requests = rule.requests {
            conditions.append("requests: \(yamlScalarOrList(requests.map(\.description)))")
        }
        if !rule.window.isAlways { conditions.append("window: \(timeWindowText(rule.window))") }
        return "{name: \(ConfigYAMLWriter.scalarText(rule.name)), \(rule.action.name): "
            + "{\(conditions.joined(separator: ", "))}}"
    }

    private static func workloadMatcherText(_ party: PolicyRule.WorkloadMatcher) -> String {
        let names = yamlScalarOrList(party.patterns.map(\.description))
        var conditions: [String] = []
        if !party.labels.isEmpty {
            let labels = party.labels.sorted { $0.key < $1.key }
                .map { "\(ConfigYAMLWriter.scalarText($0.key)): \(ConfigYAMLWriter.scalarText($0.value))" }
            conditions.append("labels: {\(labels.joined(separator: ", "))}")
        }
        if let versions = party.versions { conditions.append("version: \(yamlScalarOrList(versions))") }
        if let digests = party.executables {
            conditions.append("digest: \(yamlScalarOrList(digests.map(\.hex)))")
        }
        if party.believesOwnWord { conditions.append("self: true") }
        guard !conditions.isEmpty else { return names }
        return "{name: \(names), \(conditions.joined(separator: ", "))}"
    }

    private static func yamlScalarOrList(_ texts: [String]) -> String {
        texts.count == 1
            ? ConfigYAMLWriter.scalarText(texts[0])
            : "[\(texts.map(ConfigYAMLWriter.scalarText).joined(separator: ", "))]"
    }

    private static func timeWindowText(_ window: PolicyRule.TimeWindow) -> String {
        var parts: [String] = []
        if let start = window.notBefore { parts.append("from: \(quotedTime(start))") }
        if let end = window.notAfter { parts.append("until: \(quotedTime(end))") }
        if let daily = window.daily {
            parts.append("daily: \"\(timeOfDayText(daily.start))-\(timeOfDayText(daily.end))\"")
        }
        return "{\(parts.joined(separator: ", "))}"
    }

    private static func timeOfDayText(_ minute: UInt16) -> String {
        func twoDigits(_ value: UInt16) -> String { value < 10 ? "0\(value)" : "\(value)" }
        return "\(twoDigits(minute / 60)):\(twoDigits(minute % 60))"
    }

    private static func revocationText(_ revocation: PolicyRevocation) -> String {
        let subject =
            switch revocation.subject {
            case .identity(let name): "identity: \(name)"
            case .instance(let id): "instance: \(ConfigYAMLWriter.scalarText(id.description))"
            case .issuer(let keyID): "issuer: \(ConfigYAMLWriter.scalarText(keyID.hex))"
            case .serial(let serial): "serial: \(serial)"
            }
        return "{\(subject)\(optionalReasonField(revocation.reason))}"
    }

    private static func policyLockText(_ lock: PolicyLock) -> String {
        "{identity: \(ConfigYAMLWriter.scalarText(lock.pattern.description)), until: \(quotedTime(lock.until))"
            + "\(optionalReasonField(lock.reason))}"
    }

    private static func optionalReasonField(_ text: String) -> String {
        text.isEmpty ? "" : ", reason: \(ConfigYAMLWriter.scalarText(text))"
    }

    /// Formats a time in quotes, so that other YAML parsers don't convert it to their own timestamp type.
    static func quotedTime(_ time: WallTime) -> String {
        "\"\(WallTime.rfc3339(seconds: Int(time.seconds)))\""
    }
}
