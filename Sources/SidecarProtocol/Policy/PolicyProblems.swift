// A mistake for which a policy is rejected at signing, such as a rule that can never match or never take effect.
//
// Except for invalid fields, these mistakes are harmless, so readers still accept a policy that has them.

import Identity
import Primitives
import Workloads

package struct PolicyProblem: Hashable, Sendable, CustomStringConvertible {
    package enum Kind: Hashable, Sendable {
        /// A list in the rule is empty, as in `ports: []`.
        case emptyList(String)
        /// The rule's time window is empty, because its end isn't after its start.
        case emptyWindow
        /// A rule's time window, or a temporary block of an identity (a lock), had already expired when the policy was issued.
        case alreadyOver
        /// The rule duplicates the earlier rule at this index.
        case duplicate(of: Int)
        /// The allow rule is completely overridden by the deny rule at this index.
        case covered(by: Int)
        /// The named field is invalid, such as a label whose name isn't 1 to 63 bytes long or whose value exceeds 63 bytes.
        case impossible(String)
    }

    package var kind: Kind
    /// The location of the mistake in the policy, such as `allow[2] "web"` or `locks[0]`.
    package var location: String

    package init(_ kind: Kind, in location: String) {
        self.kind = kind
        self.location = location
    }

    package var description: String {
        switch kind {
        case .emptyList(let list):
            "\(location) can never match: its \(list) list is empty; omit the list to match anything"
        case .emptyWindow: "\(location) can never match: its window ends before it starts"
        case .alreadyOver: "\(location) can never match: it expired before the policy was issued"
        case .duplicate(let other): "\(location) duplicates rule \(other): remove one of them"
        case .covered(let other):
            "\(location) can never allow anything: the deny rule \(other) covers all of it, and deny wins"
        case .impossible(let field): "\(location) has an invalid \(field)"
        }
    }
}

extension PolicyDocument {
    /// All mistakes in the policy, rule by rule.
    package var problems: [PolicyProblem] {
        var problems: [PolicyProblem] = []
        for rules in [rules, channelRules, requestRules] {
            for (index, rule) in rules.enumerated() {
                for kind in rule.validationProblems(policyIssuedAt: issuedAt) {
                    problems.append(PolicyProblem(kind, in: rule.ruleLabel(index: index)))
                }
            }
        }
        for (index, lock) in locks.enumerated() where lock.until <= issuedAt {
            problems.append(PolicyProblem(.alreadyOver, in: "locks[\(index)]"))
        }
        return problems
            + [rules, channelRules, requestRules].flatMap {
                PolicyDocument.duplicateRuleProblems(in: $0) + PolicyDocument.shadowedAllowRules(in: $0)
            }
    }

    private static func duplicateRuleProblems(in rules: [PolicyRule]) -> [PolicyProblem] {
        var first: [[UInt8]: Int] = [:]
        var problems: [PolicyProblem] = []
        for (index, rule) in rules.enumerated() {
            let conditions = SHA256.hash(rule.normalized.conditions.item.encoded())
            if let other = first[conditions] {
                problems.append(PolicyProblem(.duplicate(of: other), in: rule.ruleLabel(index: index)))
            } else {
                first[conditions] = index
            }
        }
        return problems
    }

    private static func shadowedAllowRules(in rules: [PolicyRule]) -> [PolicyProblem] {
        let denies = PolicyRuleIndex(rules, action: .deny)
        guard !denies.isEmpty else { return [] }
        var problems: [PolicyProblem] = []
        for (index, rule) in rules.enumerated() where rule.action == .allow {
            if let deny = denies.firstRuleIndex(covering: rule, in: rules) {
                problems.append(PolicyProblem(.covered(by: deny), in: rule.ruleLabel(index: index)))
            }
        }
        return problems
    }
}

extension PolicyRule {
    /// Returns the rule's name in decisions and problems, such as `deny[3] "no-batch"`. `index` is its position among all rules
    /// of its kind.
    func ruleLabel(index: Int) -> String {
        "\(kind == .flows ? "" : kind.rawValue + " ")\(action.name)[\(index)] \"\(name)\""
    }

    fileprivate func validationProblems(policyIssuedAt issuedAt: WallTime) -> [PolicyProblem.Kind] {
        var problems: [PolicyProblem.Kind] = []
        if let field = firstInvalidField { problems.append(.impossible(field)) }
        for (list, isEmpty) in [
            ("ports", ports?.isEmpty), ("topics", topics?.isEmpty), ("channels", channels?.isEmpty),
            ("requests", requests?.isEmpty), ("from", from.patterns.isEmpty),
            ("to", to.patterns.isEmpty), ("from's versions", from.versions?.isEmpty),
            ("to's versions", to.versions?.isEmpty), ("from's executables", from.executables?.isEmpty),
            ("to's executables", to.executables?.isEmpty),
        ] where isEmpty == true {
            problems.append(.emptyList(list))
        }
        if let start = window.notBefore, let end = window.notAfter, end <= start {
            problems.append(.emptyWindow)
        } else if let daily = window.daily, daily.start == daily.end {
            problems.append(.emptyWindow)
        } else if let end = window.notAfter, end <= issuedAt {
            problems.append(.alreadyOver)
        }
        return problems
    }

    /// The rule with its lists sorted and deduplicated, so that equivalent rules compare equal.
    fileprivate var normalized: PolicyRule {
        var rule = self
        rule.ports = ports.map { Array(Set($0)).sorted() }
        rule.topics = topics.map { Array(Set($0)).sorted() }
        rule.channels = channels.map { Array(Set($0)).sorted() }
        rule.requests = requests.map { Set($0).sorted { $0.description < $1.description } }
        rule.from = from.normalized
        rule.to = to.normalized
        return rule
    }

    /// Returns whether this rule matches every flow that `other` matches, at all times.
    ///
    /// Versions are compared as exact strings. Comparing them as prefixes could find new mistakes in a policy that is already in
    /// force, which then couldn't be signed again.
    func matchesAllFlows(of other: PolicyRule) -> Bool {
        guard from.covers(other.from), to.covers(other.to), window.covers(other.window),
            self.protocol == nil || self.protocol == other.protocol
        else { return false }
        return PolicyRule.isSuperset(ports, of: other.ports)
            && PolicyRule.isSuperset(topics, of: other.topics)
            && PolicyRule.isSuperset(requests, of: other.requests)
            && (channels?.contains("*") == true || PolicyRule.isSuperset(channels, of: other.channels))
    }

    /// Returns whether `wider` contains all of `narrower`. Nil means any value.
    fileprivate static func isSuperset<Value: Equatable>(_ wider: [Value]?, of narrower: [Value]?) -> Bool {
        guard let wider else { return true }
        return narrower?.allSatisfy { wider.contains($0) } ?? false
    }
}

extension PolicyRule.WorkloadMatcher {
    fileprivate var normalized: PolicyRule.WorkloadMatcher {
        var party = self
        party.patterns = Array(Set(patterns)).sorted { $0.description < $1.description }
        party.versions = versions.map { Array(Set($0)).sorted() }
        party.executables = executables.map { list in
            Array(Set(list)).sorted { $0.lexicographicallyPrecedes($1) }
        }
        return party
    }

    fileprivate func covers(_ other: PolicyRule.WorkloadMatcher) -> Bool {
        guard other.patterns.allSatisfy({ narrow in patterns.contains { $0.covers(narrow) } }),
            labels.allSatisfy({ other.labels[$0.key] == $0.value }),
            PolicyRule.isSuperset(versions, of: other.versions)
        else { return false }
        if executables == nil { return true }
        // `other` may accept an executable digest that only the workload's own sidecar reports. In that case, this matcher covers
        // `other` only if it accepts such digests too.
        return PolicyRule.isSuperset(executables, of: other.executables)
            && (believesOwnWord || !other.believesOwnWord)
    }
}

extension PolicyRule.TimeWindow {
    fileprivate func covers(_ other: PolicyRule.TimeWindow) -> Bool {
        if let notBefore {
            guard let start = other.notBefore, start >= notBefore else { return false }
        }
        if let notAfter {
            guard let end = other.notAfter, end <= notAfter else { return false }
        }
        return daily == nil || daily == other.daily
    }
}

extension PeerPattern {
    /// Returns whether this pattern, in a deny rule, matches every name that `other` matches.
    fileprivate func covers(_ other: PeerPattern) -> Bool {
        let (wide, narrow): (IdentityPattern, IdentityPattern) = (patternInPool, other.patternInPool)
        return (pool == other.pool || self == .anyone)
            && (wide.namespace == .any || wide.namespace == narrow.namespace)
            && (wide.name == .any || wide.name == narrow.name)
    }
}
