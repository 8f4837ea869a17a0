// Parses an entry of a policy file's `rules` list.

import ConfigFiles
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct PolicyRuleReader {
    let trustDomain: String?
    /// The pool whose name means the local workloads.
    let ownPool: PoolName?

    private static let example = "{deny: {from: guest/*, to: shop/*, ports: [8080]}}"
    private static let conditions = [
        "from", "to", "ports", "protocol", "topics", "channels", "labels", "version", "digest", "self",
        "window", "requests",
    ]

    /// Parses one rule.
    ///
    /// - Parameter number: the rule's zero-based index in its file, used to name a rule that has no name.
    func parseRule(_ item: YAMLValue, number: Int) throws(ConfigurationProblem) -> PolicyRule {
        let values = try PolicyGrammar.requireMapping(
            item, knownKeys: ["name", "allow", "deny"], context: "a rule", example: PolicyRuleReader.example)
        let action: PolicyRule.Action
        let body: YAMLValue
        switch (values["allow"], values["deny"]) {
        case (let value?, nil):
            action = .allow
            body = value
        case (nil, let value?):
            action = .deny
            body = value
        default:
            throw ConfigurationProblem(
                line: item.line, "a rule must have exactly one of allow and deny",
                fix: "write \(PolicyRuleReader.example)")
        }
        let name = try values["name"].map { (value) throws(ConfigurationProblem) in
            try PolicyRuleReader.parseRuleName(value)
        }
        var rule = PolicyRule(
            action, name: name ?? "rule-\(number + 1)", from: .anyone, to: .anyone)
        try parseRuleConditions(into: &rule, from: body)
        return rule
    }

    private static func parseRuleName(_ value: YAMLValue) throws(ConfigurationProblem) -> String {
        let text = try ConfigurationCompiler.requireString(value, "name")
        guard text.utf8.count <= Limits.policyNameBytesMaximum else {
            throw ConfigurationProblem(
                line: value.line, "the name of a rule has \(text.utf8.count) bytes",
                fix: "use at most \(Limits.policyNameBytesMaximum)")
        }
        return text
    }

    private func parseRuleConditions(into rule: inout PolicyRule, from body: YAMLValue)
        throws(ConfigurationProblem)
    {
        // A rule without conditions, such as `allow: {}`, matches everyone.
        let values = try PolicyGrammar.requireMapping(
            body, knownKeys: PolicyRuleReader.conditions, context: rule.action.name,
            example: "{from: guest/*, to: shop/*, ports: [8080]}")
        if let value = values["from"] { rule.from = try parseCallerOrCallee(value, "from") }
        if let value = values["to"] { rule.to = try parseCallerOrCallee(value, "to") }
        guard !rule.from.namesPools || !rule.to.namesPools else {
            throw ConfigurationProblem(
                line: values["to"]?.line ?? body.line,
                "both from and to are in other pools, but a policy decides only about flows of its own pool",
                fix: "move the rule to the policy of one of those pools")
        }
        // Certificate conditions at the rule's top level, outside `from: {…}`, apply to the caller.
        try parseCertificateConditions(into: &rule.from, from: values)
        if let value = values["ports"] { rule.ports = try PolicyRuleReader.parsePorts(value) }
        if let value = values["protocol"] {
            let text = try ConfigurationCompiler.requireString(value, "protocol")
            rule.protocol = try value.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseFlowProtocol(text)
            }
        }
        if let value = values["topics"] { rule.topics = try PolicyRuleReader.parseStrings(value, "topics") }
        if let value = values["channels"] {
            guard !rule.namesPools else {
                throw ConfigurationProblem(
                    line: value.line,
                    "a rule about channels names another pool, but channels don't cross pools",
                    fix: "remove channels, or name only workloads of this pool")
            }
            rule.channels = try PolicyRuleReader.parseChannels(value, values)
        }
        if let value = values["requests"] {
            guard !rule.to.namesPools else {
                throw ConfigurationProblem(
                    line: value.line,
                    "a rule about requests has another pool in to, but only the callee's pool can enforce such a rule",
                    fix: "move the rule to that pool's policy, or to the callee's accepts")
            }
            let texts: [String] = try PolicyRuleReader.parseStrings(value, "requests")
            rule.requests = try value.attachingLineToErrors { () throws(ConfigurationError) in
                try RequestRule.parseList(texts)
            }
        }
        if let value = values["window"] { rule.window = try PolicyRuleReader.parseTimeWindow(value) }
    }

    private static func parseChannels(
        _ value: YAMLValue, _ values: [String: YAMLValue]
    ) throws(ConfigurationProblem) -> [String] {
        for key in ["ports", "protocol", "topics", "requests"] where values[key] != nil {
            throw ConfigurationProblem(
                line: value.line, "a rule has both channels and \(key)",
                fix: "write two rules: a channel has no \(key)")
        }
        let channels = try parseStrings(value, "channels")
        for channel in channels {
            if channel.contains("@") {
                throw ConfigurationProblem(
                    line: value.line,
                    "the channel \"\(channel)\" includes a workload name, which is not allowed in "
                        + "a policy",
                    fix: "put the publisher in from:, and the subscriber in to:")
            }
            guard (1...Limits.channelPatternBytesMaximum).contains(channel.utf8.count) else {
                throw ConfigurationProblem(
                    line: value.line, "a channel pattern has \(channel.utf8.count) bytes",
                    fix: "use 1 to \(Limits.channelPatternBytesMaximum) bytes, such as orders.*")
            }
        }
        return channels
    }

    // MARK: Callers and callees

    /// Parses `from` or `to`: a name pattern, a list of patterns, or a mapping that adds conditions on the certificate.
    private func parseCallerOrCallee(_ value: YAMLValue, _ key: String) throws(ConfigurationProblem)
        -> PolicyRule.WorkloadMatcher
    {
        guard case .mapping(let pairs) = value.content else {
            return PolicyRule.WorkloadMatcher(peers: try parsePatterns(value, key))
        }
        let values = try ConfigurationCompiler.valuesByUniqueKey(
            pairs, knownKeys: ["name", "labels", "version", "digest", "self"], context: key)
        var party = PolicyRule.WorkloadMatcher.anyone
        if let value = values["name"] { party.patterns = try parsePatterns(value, "name") }
        try parseCertificateConditions(into: &party, from: values)
        return party
    }

    private func parsePatterns(
        _ value: YAMLValue, _ key: String
    ) throws(ConfigurationProblem) -> [PeerPattern] {
        var patterns: [PeerPattern] = []
        for item in try PolicyGrammar.requireOneOrMoreItems(value, key, atMost: Limits.policyListMaximum) {
            let pattern: PeerPattern = try PolicyGrammar.parseIdentityPattern(
                item, key, trustDomain: trustDomain, ownPool: ownPool)
            // Earlier releases skip a rule that names a pool, and would then miss the rule's local patterns.
            if let first = patterns.first, (first.pool == nil) != (pattern.pool == nil) {
                throw ConfigurationProblem(
                    line: item.line, "\(key) mixes this pool with other pools: \(first) and \(pattern)",
                    fix: "write one rule for this pool's workloads, and a second rule for the others")
            }
            patterns.append(pattern)
        }
        return patterns
    }

    /// Parses the conditions on a workload's certificate, such as `labels`, `version` and `digest`, into `party`. A condition
    /// that the file omits is left unchanged.
    private func parseCertificateConditions(
        into party: inout PolicyRule.WorkloadMatcher, from values: [String: YAMLValue]
    ) throws(ConfigurationProblem) {
        if let value = values["labels"] {
            let pairs = try PolicyGrammar.parseStringMapping(value, "labels")
            party.labels.merge(pairs) { _, new in new }
        }
        if let value = values["version"] {
            party.versions = try PolicyRuleReader.parseStrings(value, "version")
        }
        if let value = values["digest"] {
            var digests: [[UInt8]] = []
            for item in try PolicyGrammar.requireOneOrMoreItems(
                value, "digest", atMost: Limits.policyListMaximum)
            {
                digests.append(try PolicyRuleReader.parseDigest(item))
            }
            party.executables = digests
        }
        if let value = values["self"] {
            guard case .text("true", isPlain: true) = value.content, party.executables != nil else {
                throw ConfigurationProblem(
                    line: value.line,
                    party.executables == nil
                        ? "self requires a digest" : "self is \(value.errorDescription), but must be true",
                    fix: "write self: true next to digest, or omit it")
            }
            party.believesOwnWord = true
        }
    }

    private static func parseDigest(_ item: YAMLValue) throws(ConfigurationProblem) -> [UInt8] {
        let text = try ConfigurationCompiler.requireString(item, "digest")
        guard let digest = [UInt8](hex: text), digest.count == 32 else {
            throw ConfigurationProblem(
                line: item.line, "digest contains \(item.errorDescription), which isn't a SHA-256 hash",
                fix: "write its 64 digits, as sha256sum prints them")
        }
        return digest
    }

    // MARK: Ports and time windows

    private static func parseStrings(
        _ value: YAMLValue, _ key: String
    ) throws(ConfigurationProblem) -> [String] {
        var texts: [String] = []
        for item in try PolicyGrammar.requireOneOrMoreItems(value, key, atMost: Limits.policyListMaximum) {
            texts.append(try ConfigurationCompiler.requireString(item, key))
        }
        return texts
    }

    private static func parsePorts(_ value: YAMLValue) throws(ConfigurationProblem) -> [UInt16] {
        if case .list = value.content { return try ConfigurationCompiler.parsePorts(value) }
        return [try ConfigurationCompiler.parsePort(value)]
    }

    private static func parseTimeWindow(_ value: YAMLValue) throws(ConfigurationProblem)
        -> PolicyRule.TimeWindow
    {
        let values = try PolicyGrammar.requireMapping(
            value, knownKeys: ["from", "until", "daily"], context: "window", example: "{daily: 22:00-06:00}")
        var window = PolicyRule.TimeWindow()
        if let value = values["from"] { window.notBefore = try PolicyGrammar.parseTime(value, "from") }
        if let value = values["until"] { window.notAfter = try PolicyGrammar.parseTime(value, "until") }
        if let value = values["daily"] { window.daily = try parseDailyRange(value) }
        guard !window.isAlways else {
            throw ConfigurationProblem(
                line: value.line, "window sets no time limit", fix: "add from, until or daily, or remove it")
        }
        return window
    }

    /// Parses a daily time range in UTC, such as `22:00-06:00`.
    private static func parseDailyRange(_ value: YAMLValue) throws(ConfigurationProblem)
        -> PolicyRule.TimeWindow.DailyPeriod
    {
        let ends = try ConfigurationCompiler.requireString(value, "daily")
            .split(separator: "-", omittingEmptySubsequences: false).map(parseMinuteOfDay)
        guard ends.count == 2, let start = ends[0], let end = ends[1], start != end, start < 1440 else {
            throw ConfigurationProblem(
                line: value.line, "daily is \(value.errorDescription), which is not a valid time range",
                fix: "write two times of day in UTC, such as 22:00-06:00")
        }
        return PolicyRule.TimeWindow.DailyPeriod(start: start, end: end)
    }

    /// Parses `HH:MM` as minutes after midnight. `24:00` is accepted.
    private static func parseMinuteOfDay(_ text: Substring) -> UInt16? {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count == 2, parts.allSatisfy({ $0.count == 2 && $0.allSatisfy(\.isNumber) }),
            let hours = UInt16(parts[0]), let minutes = UInt16(parts[1]), minutes < 60,
            hours < 24 || hours == 24 && minutes == 0
        else { return nil }
        return hours * 60 + minutes
    }
}

extension PolicyGrammar {
    /// Parses a non-empty mapping from strings to strings.
    static func parseStringMapping(
        _ value: YAMLValue, _ key: String
    ) throws(ConfigurationProblem) -> [String: String] {
        guard case .mapping(let pairs) = value.content, !pairs.isEmpty else {
            throw ConfigurationProblem(
                line: value.line, "\(key) is \(value.errorDescription), but must be a non-empty mapping",
                fix: "write {tier: gold}")
        }
        var texts: [String: String] = [:]
        for pair in pairs {
            let name = try ConfigurationCompiler.requireString(pair.key, key)
            texts[name] = try ConfigurationCompiler.requireString(pair.value, name)
        }
        guard texts.count <= Limits.policyListMaximum else {
            throw ConfigurationProblem(
                line: value.line, "\(key) has \(texts.count) entries",
                fix: "use at most \(Limits.policyListMaximum)")
        }
        return texts
    }
}
