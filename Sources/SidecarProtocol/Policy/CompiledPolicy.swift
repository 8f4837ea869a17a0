// A policy, indexed for decisions.
//
// Time is judged by two clocks: the wall clock, and the time that the wall clock would show had nobody set
// it since the policy was adopted. A lock, or a deny rule, holds while either says so; an allow rule only
// while both do. So setting a clock back, or forward, gives nobody anything.

import Identity
import Primitives
import Workloads

/// When a decision is made.
package struct PolicyTime: Hashable, Sendable {
    package var clock: WallTime
    package var steady: WallTime

    package init(clock: WallTime, steady: WallTime) {
        self.clock = clock
        self.steady = steady
    }

    package init(_ time: WallTime) { self.init(clock: time, steady: time) }
}

/// A policy's verdict on a flow.
package struct PolicyVerdict: Hashable, Sendable {
    package var isAllowed: Bool
    /// `policy 7 deny[3] "no-batch"`; nil where the policy leaves it to the configurations.
    package var rule: String?
    package var reason: CloseReason
}

package struct CompiledPolicy: Sendable {
    package let document: PolicyDocument
    package let head: PolicyHead
    private let allows: PolicyIndex
    private let denies: PolicyIndex
    /// The index of the rules about channels.
    private let channelAllows: PolicyIndex
    private let channelDenies: PolicyIndex
    private let requestAllows: PolicyIndex
    private let requestDenies: PolicyIndex
    private var revokedNames: [WorkloadName: Int] = [:]
    private var revokedInstances: [InstanceID: Int] = [:]
    private var revokedIssuers: [[UInt8]: Int] = [:]
    private var revokedSerials: [UInt64: Int] = [:]
    private var locks: [IdentityPattern: [Int]] = [:]
    private let boundaries: PolicyBoundaries

    package init(_ policy: SignedPolicy) { self.init(policy.document, head: policy.head) }

    package init(_ document: PolicyDocument, head: PolicyHead) {
        self.document = document
        self.head = head
        allows = PolicyIndex(document.rules, action: .allow)
        denies = PolicyIndex(document.rules, action: .deny)
        channelAllows = PolicyIndex(document.channelRules, action: .allow)
        channelDenies = PolicyIndex(document.channelRules, action: .deny)
        requestAllows = PolicyIndex(document.requestRules, action: .allow)
        requestDenies = PolicyIndex(document.requestRules, action: .deny)
        boundaries = PolicyBoundaries(document)
        for (index, revocation) in document.revocations.enumerated().reversed() {
            switch revocation.subject {
            case .identity(let name): revokedNames[name] = index
            case .instance(let id): revokedInstances[id] = index
            case .issuer(let keyID): revokedIssuers[keyID] = index
            case .serial(let number): revokedSerials[number] = index
            }
        }
        for (index, lock) in document.locks.enumerated() { locks[lock.pattern, default: []].append(index) }
    }

    /// The policy's verdict, regardless of its mode.
    package func verdict(_ question: PolicyQuestion, at time: PolicyTime) -> PolicyVerdict {
        for subject in [question.from, question.to] + question.beside.flatMap({ [$0.from, $0.to] }) {
            if let refusal = refusal(of: subject, at: time) { return refusal }
        }
        if let rule = first(of: denies, channelDenies, question, .deny, time) {
            return PolicyVerdict(isAllowed: false, rule: name(rule), reason: .policy)
        }
        if question.isInspected == false, let rule = firstRequestRule(.deny, question, time) {
            return PolicyVerdict(
                isAllowed: false, rule: name(rule + ", at a port that is not http"), reason: .policy)
        }
        if let rule = allowingRule(question, time)
            ?? (question.isInspected == false ? nil : firstRequestRule(.allow, question, time))
        {
            return PolicyVerdict(isAllowed: true, rule: name(rule), reason: .finished)
        }
        switch document.unmatched {
        case .deny: return PolicyVerdict(isAllowed: false, rule: name(Remedy.unmatched), reason: .policy)
        case .configs: return PolicyVerdict(isAllowed: true, rule: nil, reason: .finished)
        }
    }

    /// The rule that allows the whole flow.
    private func allowingRule(_ question: PolicyQuestion, _ time: PolicyTime) -> String? {
        var allowing: PolicyQuestion = question
        allowing.beside.removeAll { !$0.mayAllow }
        return first(of: allows, channelAllows, allowing, .allow, time)
    }

    private func firstRequestRule(_ action: PolicyRule.Action, _ question: PolicyQuestion, _ time: PolicyTime)
        -> String?
    {
        let index: PolicyIndex = action == .allow ? requestAllows : requestDenies
        guard !index.isEmpty else { return nil }
        return question.names(for: action).compactMap {
            index.first($0, in: document.requestRules) { $0.holds(for: action, at: time) }
        }
        .first.map { document.requestRules[$0].location($0) }
    }

    /// The restrictions on the requests of an allowed flow; nil if there are none.
    ///
    /// - Parameter needsRule: false for a second name of the flow, which restricts only if a request rule mentions it.
    package func requestRestriction(_ question: PolicyQuestion, at time: PolicyTime, needsRule: Bool = true)
        -> RequestRestriction?
    {
        var restriction = RequestRestriction(isEnforced: document.mode == .enforce)
        var allowed: [RequestRule] = []
        for (index, rule) in document.requestRules.enumerated()
        where rule.window.holds(for: rule.action, at: time)
            && question.names(for: rule.action).contains(where: rule.concerns)
        {
            switch rule.action {
            case .allow: allowed += rule.requests ?? []
            case .deny:
                restriction.denied.append(
                    .init(name: name(rule.location(index)), requests: rule.requests ?? []))
            }
        }
        // A flow that no rule allows has its own audit record.
        if document.unmatched == .deny, needsRule && restriction.isEnforced || !allowed.isEmpty,
            allowingRule(question, time) == nil
        {
            restriction.allowed = .init(name: name(Remedy.unmatchedRequest), requests: allowed)
        }
        return restriction.denied.isEmpty && restriction.allowed == nil ? nil : restriction
    }

    /// The rule that matches, as records print it. Channels are decided by rules about port 6379, too.
    private func first(
        of rules: PolicyIndex, _ channelRules: PolicyIndex, _ question: PolicyQuestion,
        _ action: PolicyRule.Action, _ time: PolicyTime
    ) -> String? {
        func isOpen(_ window: PolicyRule.Window) -> Bool {
            window.holds(for: action, at: time)
        }
        if let index = rules.first(question, in: document.rules, holdsAt: isOpen) {
            return document.rules[index].location(index)
        }
        for other in question.beside {
            if let rule = first(of: rules, channelRules, other, action, time) { return rule }
        }
        guard question.channel != nil, !channelRules.isEmpty else { return nil }
        return channelRules.first(question, in: document.channelRules, holdsAt: isOpen)
            .map { document.channelRules[$0].location($0) }
    }

    /// Why a subject may have no flow or session at all; nil if it may.
    package func refusal(of subject: PolicySubject, at time: PolicyTime) -> PolicyVerdict? {
        if let index = revocation(of: subject) {
            let revocation = document.revocations[index]
            return PolicyVerdict(
                isAllowed: false,
                rule: name("revocations[\(index)] \(revocation.subject)\(tail(revocation.reason))"),
                reason: .revocation)
        }
        if let index = lock(of: subject.workload, at: time) {
            let lock = document.locks[index]
            return PolicyVerdict(
                isAllowed: false, rule: name("locks[\(index)] \(lock.pattern)\(tail(lock.reason))"),
                reason: .lock)
        }
        return nil
    }

    /// Whether this certificate, or its signer, is revoked.
    package func isRevoked(_ subject: PolicySubject) -> Bool { revocation(of: subject) != nil }

    /// Whether a policy key, or an issuer's, is revoked.
    package func isRevoked(keyID: [UInt8]) -> Bool { revokedIssuers[keyID] != nil }

    private func revocation(of subject: PolicySubject) -> Int? {
        revokedNames[subject.workload] ?? subject.instance.flatMap { revokedInstances[$0] }
            ?? issuerRevocation(of: subject) ?? subject.serial.flatMap { revokedSerials[$0] }
    }

    private func issuerRevocation(of subject: PolicySubject) -> Int? {
        revokedIssuers[subject.issuerKeyID] ?? subject.guestTokenID.flatMap { revokedIssuers[$0] }
    }

    private func lock(of workload: WorkloadName, at time: PolicyTime) -> Int? {
        guard !locks.isEmpty else { return nil }
        for namespace in [IdentityPattern.Part.exactly(workload.namespace), .any] {
            for name in [IdentityPattern.Part.exactly(workload.name), .any] {
                let held = locks[IdentityPattern(namespace: namespace, name: name)]?.first {
                    let until = document.locks[$0].until
                    return time.clock < until || time.steady < until
                }
                if let held { return held }
            }
        }
        return nil
    }

    private func name(_ text: String) -> String { "policy \(head.epoch) \(text)" }

    private func tail(_ reason: String) -> String { reason.isEmpty ? "" : ": \(reason)" }

    /// The next moment after `time` at which a window begins or ends, or a lock ends; nil: never.
    package func boundary(after time: WallTime) -> WallTime? { boundaries.next(after: time) }
}

extension PolicyQuestion {
    /// The names of the flow that a rule with this action can match.
    fileprivate func names(for action: PolicyRule.Action) -> [PolicyQuestion] {
        [self] + beside.filter { $0.mayAllow || action == .deny }
    }
}

extension PolicyRule.Window {
    fileprivate func holds(for action: PolicyRule.Action, at time: PolicyTime) -> Bool {
        action == .allow
            ? contains(time.clock) && contains(time.steady) : contains(time.clock) || contains(time.steady)
    }
}

/// The moments at which what a policy says changes by itself.
private struct PolicyBoundaries: Sendable {
    /// In ascending order.
    private let moments: [WallTime]
    /// Minutes after midnight, rising.
    private let minutes: [UInt16]

    init(_ document: PolicyDocument) {
        var moments = Set(document.locks.map(\.until))
        var minutes: Set<UInt16> = []
        for rule in document.allRules where !rule.window.isAlways {
            if let start = rule.window.notBefore { moments.insert(start) }
            if let end = rule.window.notAfter { moments.insert(end) }
            if let daily = rule.window.daily { minutes.formUnion([daily.start % 1440, daily.end % 1440]) }
        }
        self.moments = moments.sorted()
        self.minutes = minutes.sorted()
    }

    func next(after time: WallTime) -> WallTime? {
        [nextMoment(after: time), nextMinute(after: time)].compactMap { $0 }.min()
    }

    private func nextMoment(after time: WallTime) -> WallTime? {
        var low = 0
        var high = moments.count
        while low < high {
            let middle = (low + high) / 2
            if moments[middle] <= time { low = middle + 1 } else { high = middle }
        }
        return low < moments.count ? moments[low] : nil
    }

    private func nextMinute(after time: WallTime) -> WallTime? {
        guard let first = minutes.first else { return nil }
        let sinceMidnight = time.millisecondOfDay
        let (midnight, isOver) = time.milliseconds.subtractingReportingOverflow(sinceMidnight)
        if isOver { return nil }
        let later = minutes.first { Int64($0) * WallTime.millisecondsOfMinute > sinceMidnight }
        let offset =
            later.map { Int64($0) * WallTime.millisecondsOfMinute }
            ?? WallTime.millisecondsOfDay + Int64(first) * WallTime.millisecondsOfMinute
        let (sum, isPast) = midnight.addingReportingOverflow(offset)
        return isPast ? nil : WallTime(milliseconds: sum)
    }
}
