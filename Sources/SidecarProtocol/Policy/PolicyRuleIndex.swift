// Indexes a policy's rules by source and destination, so that a decision examines few of them.
//
// Theory of operation
//
//   A pattern has two parts, each a name or `*`. At most four patterns therefore match a caller, four a callee, and
//   sixteen pairs a flow. A decision makes up to sixteen lookups in a table from pairs to their rules. Names are
//   mapped to numbers first, so that a pair is two integers.
//
//   A pattern's pool is numbered together with its namespace, as `eu/shop` or `eu/*`, so it never meets a local pattern. A
//   workload of another pool is looked up under `*/*` only among the deny rules.
//
//   If many rules share a pair (such as `*/*` to `*/*`, with different ports or labels), the pair gets a second
//   table, from individual conditions to rules. Each rule is filed under the kind of condition that the fewest
//   other rules share, and a flow is looked up under every condition that it could meet. Rules without
//   conditions, or that differ only in their time windows, are scanned linearly.

import Identity
import Workloads

struct PolicyRuleIndex: Sendable {
    /// A source and a destination pattern. Each half of a value is 0 for `*`, or the number assigned to the namespace or name.
    private struct PatternPair: Hashable {
        var from: UInt64
        var to: UInt64
    }

    /// A condition that a rule states, and that a flow may meet.
    fileprivate enum RuleCondition: Hashable {
        case port(UInt16)
        case fromLabel(String, String)
        case toLabel(String, String)
        case fromVersion(VersionPrefix)
        case toVersion(VersionPrefix)
        case fromExecutable([UInt8])
        case toExecutable([UInt8])
        case topic(String)
    }

    /// A second index for a source and destination that many rules share. This index finds those rules by their conditions.
    private struct RulesByCondition {
        var plain: [Int32] = []
        var byCondition: [RuleCondition: [Int32]] = [:]
    }

    private let action: PolicyRule.Action
    private var numbers: [String: UInt32] = [:]
    /// For each pair of source and destination patterns, the range of `entries` that lists the pair's rules. The entries are
    /// ascending indices into the policy's rule list.
    private var ranges: [PatternPair: Range<Int32>] = [:]
    private var entries: [Int32] = []
    private var tables: [PatternPair: RulesByCondition] = [:]

    var isEmpty: Bool { entries.isEmpty && tables.isEmpty }

    init(_ rules: [PolicyRule], action: PolicyRule.Action) {
        self.action = action
        var groups: [PatternPair: [Int32]] = [:]
        for (index, rule) in rules.enumerated() where rule.action == action {
            for from in Set(rule.from.patterns) {
                for to in Set(rule.to.patterns) {
                    groups[PatternPair(from: intern(from), to: intern(to)), default: []].append(Int32(index))
                }
            }
        }
        ranges.reserveCapacity(groups.count)
        for (pair, group) in groups {
            if group.count > PolicyRuleIndex.groupMaximum {
                tables[pair] = PolicyRuleIndex.indexRulesByCondition(group, of: rules)
            } else {
                ranges[pair] = Int32(entries.count)..<Int32(entries.count + group.count)
                entries += group
            }
        }
    }

    /// The maximum number of rules of one pattern pair that are scanned linearly, without a secondary index.
    private static let groupMaximum = 16

    // MARK: Building

    private mutating func intern(_ pattern: PeerPattern) -> UInt64 {
        let namespace: IdentityPattern.NameComponent = pattern.patternInPool.namespace
        let first: IdentityPattern.NameComponent =
            pattern.pool.map { .exactly(Self.key(of: namespace, in: $0)) } ?? namespace
        return UInt64(intern(first)) << 32 | UInt64(intern(pattern.patternInPool.name))
    }

    private static func key(of namespace: IdentityPattern.NameComponent, in pool: PoolName) -> String {
        if case .exactly(let text) = namespace { "\(pool)/\(text)" } else { "\(pool)/*" }
    }

    private mutating func intern(_ part: IdentityPattern.NameComponent) -> UInt32 {
        guard case .exactly(let text) = part else { return 0 }
        if let known = numbers[text] { return known }
        let next = UInt32(numbers.count + 1)
        numbers[text] = next
        return next
    }

    private static func indexRulesByCondition(_ group: [Int32], of rules: [PolicyRule]) -> RulesByCondition {
        var counts: [RuleCondition: Int] = [:]
        for index in group {
            for kind in rules[Int(index)].conditionKinds {
                for condition in kind { counts[condition, default: 0] += 1 }
            }
        }
        var table = RulesByCondition()
        for index in group {
            let rarest = rules[Int(index)].conditionKinds.min { left, right in
                left.reduce(0) { max($0, counts[$1] ?? 0) } < right.reduce(0) { max($0, counts[$1] ?? 0) }
            }
            guard let rarest else {
                table.plain.append(index)
                continue
            }
            for condition in Set(rarest) { table.byCondition[condition, default: []].append(index) }
        }
        return table
    }

    // MARK: Looking up

    /// Returns the index of the first rule that matches the flow and whose time window satisfies `isOpen`.
    func firstMatchingRuleIndex(
        _ question: PolicyQuery, in rules: [PolicyRule], whereWindow isOpen: (PolicyRule.TimeWindow) -> Bool
    ) -> Int? {
        let from = matchingPatternIDs(question.from.workload)
        let to = matchingPatternIDs(question.to.workload)
        var found = Int32.max
        func recordEarliestMatchingRule(_ candidates: some Collection<Int32>) {
            for index in candidates {
                if index >= found { return }
                let rule = rules[Int(index)]
                if rule.matchesIgnoringNamesAndTime(question), rule.window.isAlways || isOpen(rule.window) {
                    found = index
                    return
                }
            }
        }
        var conditions: [RuleCondition]?
        for from in from {
            for to in to {
                let pair = PatternPair(from: from, to: to)
                if let range = ranges[pair] {
                    recordEarliestMatchingRule(entries[Int(range.lowerBound)..<Int(range.upperBound)])
                } else if !tables.isEmpty, let table = tables[pair] {
                    recordEarliestMatchingRule(table.plain)
                    let met = conditions ?? question.conditions
                    conditions = met
                    for condition in met {
                        if let group = table.byCondition[condition] { recordEarliestMatchingRule(group) }
                    }
                }
            }
        }
        return found == .max ? nil : Int(found)
    }

    /// Returns the index of the first rule that matches every flow that `rule` matches.
    func firstRuleIndex(covering rule: PolicyRule, in rules: [PolicyRule]) -> Int? {
        guard let from = rule.from.patterns.first, let to = rule.to.patterns.first else { return nil }
        var found = Int32.max
        func recordEarliestCoveringRule(_ candidates: some Collection<Int32>) {
            for index in candidates where index < found {
                if rules[Int(index)].matchesAllFlows(of: rule) { found = index }
            }
        }
        // Search only under the conditions of `rule`. Any rule that matches every connection that `rule` matches is indexed under
        // one of those conditions, or has no conditions.
        let conditions = Set(rule.conditionKinds.joined())
        for from in equalOrWiderPatternIDs(than: from) {
            for to in equalOrWiderPatternIDs(than: to) {
                let pair = PatternPair(from: from, to: to)
                if let range = ranges[pair] {
                    recordEarliestCoveringRule(entries[Int(range.lowerBound)..<Int(range.upperBound)])
                } else if let table = tables[pair] {
                    recordEarliestCoveringRule(table.plain)
                    for condition in conditions {
                        if let group = table.byCondition[condition] { recordEarliestCoveringRule(group) }
                    }
                }
            }
        }
        return found == .max ? nil : Int(found)
    }

    /// Returns the IDs of the name patterns that match `workload`. Skips a pattern if no rule mentions its namespace or name.
    private func matchingPatternIDs(_ peer: PeerName) -> [UInt64] {
        guard let workload = peer.local else { return equalOrWiderPatternIDs(than: PeerPattern(peer)) }
        return matchingPatternIDs(namespace: numbers[workload.namespace], name: numbers[workload.name])
    }

    /// Returns the IDs of the patterns that match every name that `pattern` matches, including `pattern` itself.
    private func equalOrWiderPatternIDs(than peers: PeerPattern) -> [UInt64] {
        func internedID(_ part: IdentityPattern.NameComponent) -> UInt32? {
            if case .exactly(let text) = part { numbers[text] } else { nil }
        }
        let pattern: IdentityPattern = peers.patternInPool
        guard let pool = peers.pool else {
            return matchingPatternIDs(
                namespace: internedID(pattern.namespace), name: internedID(pattern.name))
        }
        let namespaces: [UInt32] = Set([pattern.namespace, .any]).compactMap {
            numbers[Self.key(of: $0, in: pool)]
        }
        let names: [UInt32] = [0] + (internedID(pattern.name).map { [$0] } ?? [])
        return (action == .deny ? [0] : [])
            + namespaces.flatMap { space in names.map { UInt64(space) << 32 | UInt64($0) } }
    }

    private func matchingPatternIDs(namespace: UInt32?, name: UInt32?) -> [UInt64] {
        var variants: [UInt64] = [0]
        if let name { variants.append(UInt64(name)) }
        if let namespace {
            variants.append(UInt64(namespace) << 32)
            if let name { variants.append(UInt64(namespace) << 32 | UInt64(name)) }
        }
        return variants
    }
}

// MARK: - Conditions

extension PolicyRule {
    /// The rule's conditions, grouped by kind. The rule matches only if at least one condition in every group is met.
    fileprivate var conditionKinds: [[PolicyRuleIndex.RuleCondition]] {
        var kinds: [[PolicyRuleIndex.RuleCondition]] = []
        if let ports { kinds.append(ports.map { .port($0) }) }
        if let topics { kinds.append(topics.map { .topic($0) }) }
        for (name, value) in from.labels { kinds.append([.fromLabel(name, value)]) }
        for (name, value) in to.labels { kinds.append([.toLabel(name, value)]) }
        if let versions = from.versions {
            kinds.append(versions.map { .fromVersion(VersionPrefix(stated: $0)) })
        }
        if let versions = to.versions {
            kinds.append(versions.map { .toVersion(VersionPrefix(stated: $0)) })
        }
        if let digests = from.executables { kinds.append(digests.map { .fromExecutable($0) }) }
        if let digests = to.executables { kinds.append(digests.map { .toExecutable($0) }) }
        return kinds
    }
}

extension PolicyRuleIndex.RuleCondition {
    /// This condition, and all wider conditions that hold whenever it does. A version condition implies the same condition on
    /// each shorter prefix of the version.
    fileprivate var impliedConditions: [PolicyRuleIndex.RuleCondition] {
        switch self {
        case .fromVersion(let version): version.matchingPrefixes.map { .fromVersion($0) }
        case .toVersion(let version): version.matchingPrefixes.map { .toVersion($0) }
        default: [self]
        }
    }
}

extension PolicyQuery {
    /// Every condition that this flow could meet.
    fileprivate var conditions: [PolicyRuleIndex.RuleCondition] {
        var conditions: [PolicyRuleIndex.RuleCondition] = [.port(port.port)]
        for (name, value) in from.labels { conditions.append(.fromLabel(name, value)) }
        for (name, value) in to.labels { conditions.append(.toLabel(name, value)) }
        conditions +=
            PolicyRuleIndex.RuleCondition.fromVersion(VersionPrefix(stated: from.version)).impliedConditions
        conditions +=
            PolicyRuleIndex.RuleCondition.toVersion(VersionPrefix(stated: to.version)).impliedConditions
        if let executable = from.executable { conditions.append(.fromExecutable(executable.digest)) }
        if let executable = to.executable { conditions.append(.toExecutable(executable.digest)) }
        for topic in to.topics { conditions.append(.topic(topic)) }
        return conditions
    }
}
