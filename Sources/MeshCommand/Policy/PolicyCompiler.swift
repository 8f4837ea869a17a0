// Compiles a policy file to a `CompiledPolicyFile`, or reports up to 20 of its errors.
//
// A policy belongs to a domain rather than to a namespace, so every name in it must include its namespace, as in `NAMESPACE/NAME`.

import ConfigFiles
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// The content of a policy file: a `PolicyDocument` without its trust domain, version counter and issue time.
struct CompiledPolicyFile {
    var mode = PolicyDocument.EnforcementMode.enforce
    var unmatched = PolicyDocument.UnmatchedFlowAction.deny
    var discovery = PolicyDocument.HostDiscoveryMode.configs
    var rules: [PolicyRule] = []
    var revocations: [PolicyRevocation] = []
    var locks: [PolicyLock] = []
    /// The traffic splits. They are set by `mesh policy split`, and have no key in the file.
    var splits: [TrafficSplit] = []
    var freshnessKeys: [SigningPublicKey] = []
    /// Line numbers in the policy file. `ruleLines` has those of the rules, grouped by kind. `lockLines` has those of the locks,
    /// which temporarily block a workload's connections.
    var ruleLines: [PolicyRule.Kind: [Int]] = [:]
    var lockLines: [Int] = []

    /// Copies the revocations, unexpired locks (temporary blocks of workloads) and traffic splits from `document`. A new policy
    /// file therefore doesn't remove these entries by omitting them.
    ///
    /// - Returns: a note for each entry that was copied.
    mutating func carryOverRevocationsLocksAndSplits(from document: PolicyDocument, at now: WallTime)
        -> [String]
    {
        let revoked = Set(revocations.map(\.subject))
        let locked = Set(locks.map(\.pattern))
        let kept = document.revocations.filter { !revoked.contains($0.subject) }
        let held = document.locks.filter { $0.until > now && !locked.contains($0.pattern) }
        revocations += kept
        locks += held
        splits = document.splits
        return kept.map { "still revoked: \($0.subject)" } + held.map { "still locked: \($0.pattern)" }
            + splits.map { "still split: \($0.workload)" }
    }

    /// Copies from `document` the revocations of `tokens`, with which containers join without being hosts. A cancelled token must
    /// stay revoked, because its secret may be public.
    mutating func carryOverGuestTokenRevocations(of tokens: [SharedGuestToken], from document: PolicyDocument)
        -> [String]
    {
        let revoked: Set<PolicyRevocation.Subject> = Set(revocations.map(\.subject))
        let subjects: Set<PolicyRevocation.Subject> = Set(tokens.map { .issuer(keyID: $0.terms.id) })
        let kept: [PolicyRevocation] = document.revocations.filter {
            subjects.contains($0.subject) && !revoked.contains($0.subject)
        }
        revocations += kept
        return kept.map { "still revoked, because it is a guest token: \($0.subject)" }
    }

    func document(of domain: TrustDomainID, epoch: UInt64, at now: WallTime) -> PolicyDocument {
        var document = PolicyDocument(
            trustDomain: domain, epoch: epoch, issuedAt: now, mode: mode, unmatched: unmatched)
        document.allRules = rules
        document.revocations = revocations
        document.locks = locks
        document.splits = splits
        document.freshnessKeys = freshnessKeys
        document.discovery = discovery
        return document
    }
}

struct PolicyCompiler {
    static let keys = [
        "mesh-policy", "mode", "unmatched", "discover", "freshness", "rules", "revoke", "locks",
    ]

    /// `trustDomain` is this host's trust domain, if known. `ownKey` is the key that the word `self` stands for in the policy
    /// file's `freshness` section.
    private let trustDomain: String?
    private let ownPool: PoolName?
    private let ownKey: SigningPublicKey?
    private let now: WallTime
    private var problems: [ConfigurationProblem] = []
    private var policy = CompiledPolicyFile()

    /// Compiles a policy file.
    ///
    /// - Parameters:
    ///   - bytes: the file's content.
    ///   - file: the file's name, for error messages.
    ///   - trustDomain: this host's trust domain. Without it, names that start with a trust domain are rejected.
    ///   - ownPool: the pool whose name means the local workloads.
    ///   - ownKey: this host's policy key, if it has one.
    ///   - now: the time from which a lock's `ttl` is counted.
    static func compile(
        _ bytes: [UInt8], file: String, trustDomain: String? = nil, ownPool: PoolName? = nil,
        ownKey: SigningPublicKey? = nil,
        at now: WallTime
    ) throws(ConfigurationFailure) -> CompiledPolicyFile {
        try TextFileNormalizer.parseRetryingWithASCIISpaces(bytes) { (bytes) throws(ConfigurationFailure) in
            var compiler = PolicyCompiler(
                trustDomain: trustDomain, ownPool: ownPool, ownKey: ownKey, now: now)
            compiler.collectingErrors { (compiler) throws(ConfigurationProblem) in
                try compiler.parseFile(bytes)
            }
            compiler.checkConsistency()
            guard compiler.problems.isEmpty else {
                let sorted = compiler.problems.sorted { $0.line < $1.line }
                throw ConfigurationFailure(file: file, problems: Array(sorted.prefix(20)))
            }
            // A signed policy has the rules about other pools last. With the same order, previews show the same rule numbers.
            var policy: CompiledPolicyFile = compiler.policy
            policy.rules = policy.rules.filter { !$0.namesPools } + policy.rules.filter(\.namesPools)
            return policy
        }
    }

    private init(trustDomain: String?, ownPool: PoolName?, ownKey: SigningPublicKey?, now: WallTime) {
        self.trustDomain = trustDomain
        self.ownPool = ownPool
        self.ownKey = ownKey
        self.now = now
    }

    /// Records a failure and continues, so that several errors are reported in one run.
    private mutating func collectingErrors(
        _ body: (inout PolicyCompiler) throws(ConfigurationProblem) -> Void
    ) {
        do throws(ConfigurationProblem) { try body(&self) } catch { problems.append(error) }
    }

    private mutating func parseFile(_ bytes: [UInt8]) throws(ConfigurationProblem) {
        let root = try YAMLDocument.parse(
            bytes, atMost: Limits.policyBytesMaximum, expectedFirstLine: "mesh-policy: 1")
        guard case .mapping(let pairs) = root.content else {
            throw ConfigurationProblem(
                line: root.line, "the file contains \(root.isNull ? "no value" : root.errorDescription)",
                fix: "start with \"mesh-policy: 1\", followed by one key per line")
        }
        guard let first = pairs.first, case .text("mesh-policy", _) = first.key.content else {
            throw ConfigurationProblem(
                line: root.line, "the file doesn't start with a schema version",
                fix: "make \"mesh-policy: 1\" its first key")
        }
        guard case .text("1", _) = first.value.content else {
            throw ConfigurationProblem(
                line: first.value.line, "unknown schema version mesh-policy: \(first.value.errorDescription)",
                fix: "write \"mesh-policy: 1\", or use a newer mesh")
        }
        for pair in pairs.dropFirst() {
            collectingErrors { (compiler) throws(ConfigurationProblem) in
                let key = try ConfigurationCompiler.valuesByUniqueKey(
                    [pair], knownKeys: PolicyCompiler.keys, context: "a policy")
                for (key, value) in key { try compiler.parseKey(key, value) }
            }
        }
    }

    private mutating func parseKey(_ key: String, _ value: YAMLValue) throws(ConfigurationProblem) {
        switch key {
        case "mode":
            policy.mode = try PolicyGrammar.parseChoice(
                value, "mode", PolicyDocument.EnforcementMode.allCases, \.name)
        case "unmatched":
            policy.unmatched = try PolicyGrammar.parseChoice(
                value, "unmatched", PolicyDocument.UnmatchedFlowAction.allCases, \.name)
        case "discover":
            policy.discovery = try PolicyGrammar.parseChoice(
                value, "discover", PolicyDocument.HostDiscoveryMode.allCases, \.name)
        case "freshness": try parseFreshnessSection(value)
        case "rules":
            let items = try PolicyGrammar.requireList(
                value, key, example: "{deny: {from: guest/*}}", atMost: Limits.policyRulesMaximum)
            for item in items {
                collectingErrors { (compiler) throws(ConfigurationProblem) in
                    let number = compiler.policy.rules.count
                    compiler.add(
                        try PolicyRuleReader(trustDomain: compiler.trustDomain, ownPool: compiler.ownPool)
                            .parseRule(
                                item, number: number),
                        at: item)
                }
            }
        case "revoke":
            let items = try PolicyGrammar.requireList(
                value, key, example: "{identity: shop/web}", atMost: Limits.policyRevocationsMaximum)
            for item in items {
                collectingErrors { (compiler) throws(ConfigurationProblem) in
                    compiler.policy.revocations.append(try compiler.parseRevocation(item))
                }
            }
        case "locks":
            let items = try PolicyGrammar.requireList(
                value, key, example: "{identity: shop/web, ttl: 10m}", atMost: Limits.policyLocksMaximum)
            for item in items {
                collectingErrors { (compiler) throws(ConfigurationProblem) in
                    compiler.policy.locks.append(try compiler.parseLock(item))
                    compiler.policy.lockLines.append(item.line)
                }
            }
        default:
            throw ConfigurationProblem(
                line: value.line, "the key \"\(key)\" appears more than once", fix: "keep one of them")
        }
    }

    private mutating func add(_ rule: PolicyRule, at item: YAMLValue) {
        policy.rules.append(rule)
        policy.ruleLines[rule.kind, default: []].append(item.line)
        if rule.kind == .requests, policy.ruleLines[.requests]?.count == Limits.policyRequestRulesMaximum + 1
        {
            problems.append(
                ConfigurationProblem(
                    line: item.line, "too many rules have requests",
                    fix: "use at most \(Limits.policyRequestRulesMaximum)"))
        }
    }

    /// Reports values that are valid individually, but not in combination.
    private mutating func checkConsistency() {
        guard problems.isEmpty, let domain = TrustDomainID([UInt8](repeating: 0, count: 32)) else { return }
        for problem in policy.document(of: domain, epoch: 1, at: now).problems {
            let parts = problem.description.split(separator: "; ", maxSplits: 1).map(String.init)
            problems.append(
                ConfigurationProblem(
                    line: lineNumber(ofRuleOrLock: problem.location), parts[0],
                    fix: parts.count > 1 ? parts[1] : "correct it, or remove it"))
        }
    }

    /// Returns the line number of a rule, or of a lock (a temporary block of a workload's connections).
    ///
    /// - Parameter location: the entry's position in the document, such as `deny[3] "name"` or `locks[0]`.
    private func lineNumber(ofRuleOrLock location: String) -> Int {
        let number = location.split(separator: "[").dropFirst().first.flatMap { Int($0.prefix { $0 != "]" }) }
        let kind: PolicyRule.Kind =
            PolicyRule.Kind.allCases.first { location.hasPrefix($0.rawValue) } ?? .flows
        let lines: [Int] = location.hasPrefix("locks") ? policy.lockLines : policy.ruleLines[kind] ?? []
        guard let number, lines.indices.contains(number) else { return 1 }
        return lines[number]
    }
}

// MARK: - Freshness, revocations and locks

extension PolicyCompiler {
    private mutating func parseFreshnessSection(_ value: YAMLValue) throws(ConfigurationProblem) {
        let example = "{keys: [self]}"
        guard case .mapping(let pairs) = value.content else {
            throw ConfigurationProblem(
                line: value.line, "freshness must be a mapping, not \(value.errorDescription)",
                fix: "write \(example)")
        }
        let values = try ConfigurationCompiler.valuesByUniqueKey(
            pairs, knownKeys: ["keys"], context: "freshness")
        guard let keys = values["keys"] else {
            throw ConfigurationProblem(
                line: value.line, "freshness has no keys", fix: "write \(example)")
        }
        let items = try PolicyGrammar.requireList(
            keys, "keys", example: "self", atMost: Limits.policyFreshnessKeysMaximum)
        for item in items {
            collectingErrors { (compiler) throws(ConfigurationProblem) in
                compiler.policy.freshnessKeys.append(try compiler.parseFreshnessKey(item))
            }
        }
    }

    private func parseFreshnessKey(_ item: YAMLValue) throws(ConfigurationProblem) -> SigningPublicKey {
        let text = try ConfigurationCompiler.requireString(item, "keys")
        if text == "self" {
            guard let ownKey else {
                throw ConfigurationProblem(
                    line: item.line, "keys contains \"self\", but this host has no policy key",
                    fix: "create one with mesh trust policy-key, or specify the public key")
            }
            return ownKey
        }
        guard let key = [UInt8](hex: text).flatMap(SigningPublicKey.init) else {
            throw ConfigurationProblem(
                line: item.line, "keys contains \(item.errorDescription), which isn't a key",
                fix: "write self, or the 64 digits of public_key in mesh trust policy-key --json")
        }
        return key
    }

    private func parseRevocation(_ item: YAMLValue) throws(ConfigurationProblem) -> PolicyRevocation {
        let kinds = ["identity", "instance", "issuer", "serial"]
        let values = try PolicyGrammar.requireMapping(
            item, knownKeys: kinds + ["reason"], context: "an entry of revoke",
            example: "{identity: shop/web}")
        let given = kinds.compactMap { kind in values[kind].map { (kind, $0) } }
        guard given.count == 1, let (kind, value) = given.first else {
            throw ConfigurationProblem(
                line: item.line,
                "an entry of revoke specifies \(given.isEmpty ? "nothing" : "several things")",
                fix: "specify exactly one of identity, instance, issuer or serial")
        }
        let text = try ConfigurationCompiler.requireString(value, kind)
        return PolicyRevocation(
            try value.attachingLineToErrors { () throws(ConfigurationError) in
                try PolicyGrammar.parseRevocationSubject(
                    kind: kind, text, trustDomain: trustDomain, ownPool: ownPool)
            }, reason: try parseReason(values["reason"]))
    }

    private func parseLock(_ item: YAMLValue) throws(ConfigurationProblem) -> PolicyLock {
        let example = "{identity: shop/web, ttl: 10m}"
        let values = try PolicyGrammar.requireMapping(
            item, knownKeys: ["identity", "until", "ttl", "reason"], context: "an entry of locks",
            example: example)
        guard let identity = values["identity"] else {
            throw ConfigurationProblem(
                line: item.line, "an entry of locks has no identity", fix: "write \(example)")
        }
        let pattern = try PolicyGrammar.parseIdentityPattern(
            identity, "identity", trustDomain: trustDomain, ownPool: ownPool)
        let until: WallTime
        switch (values["until"], values["ttl"]) {
        case (let value?, nil): until = try PolicyGrammar.parseTime(value, "until")
        case (nil, let value?):
            let text = try ConfigurationCompiler.requireString(value, "ttl")
            until =
                now
                + (try value.attachingLineToErrors { () throws(ConfigurationError) in
                    try PolicyGrammar.parseDuration(text)
                })
        default:
            throw ConfigurationProblem(
                line: item.line, "an entry of locks needs either until or ttl", fix: "write \(example)")
        }
        return PolicyLock(peers: pattern, until: until, reason: try parseReason(values["reason"]))
    }

    private func parseReason(_ value: YAMLValue?) throws(ConfigurationProblem) -> String {
        guard let value else { return "" }
        let text = try ConfigurationCompiler.requireString(value, "reason")
        return try value.attachingLineToErrors { () throws(ConfigurationError) in
            try PolicyGrammar.validatedReason(text)
        }
    }
}
