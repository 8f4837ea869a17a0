// A policy with indexes for fast authorization decisions.
//
// Time conditions are checked against two clocks: the wall clock, and a steady clock that shows what the wall clock would if it
// hadn't been adjusted since the policy was adopted. A lock or deny rule applies if either clock says so, and an allow rule only
// if both do. Setting the clock back or forward after the adoption therefore grants no access.

import Identity
import Primitives
import Workloads

/// The time of a policy decision, by the wall clock and by a steady clock that ignores adjustments.
package struct WallAndSteadyTime: Hashable, Sendable {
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
    /// The deciding rule, such as `policy 7 deny[3] "no-batch"`. Nil if the policy leaves the decision to the workloads'
    /// configurations.
    package var rule: String?
    package var reason: CloseReason
}

package struct CompiledPolicy: Sendable {
    package let document: PolicyDocument
    package let head: PolicyEpochAndHash
    private let allows: PolicyRuleIndex
    private let denies: PolicyRuleIndex
    /// The indexes of the rules about pub/sub channels.
    private let channelAllows: PolicyRuleIndex
    private let channelDenies: PolicyRuleIndex
    private let requestAllows: PolicyRuleIndex
    private let requestDenies: PolicyRuleIndex
    private var revokedNames: [WorkloadName: Int] = [:]
    private var revokedInstances: [InstanceID: Int] = [:]
    private var revokedIssuers: [[UInt8]: Int] = [:]
    private var revokedSerials: [UInt64: Int] = [:]
    private var locks: [PeerPattern: [Int]] = [:]
    private let boundaries: PolicyTimeBoundaries

    package init(_ policy: SignedPolicy) { self.init(policy.document, head: policy.head) }

    package init(_ written: PolicyDocument, head: PolicyEpochAndHash) {
        let document: PolicyDocument = written.resolvingOwnPool
        self.document = document
        self.head = head
        allows = PolicyRuleIndex(document.rules, action: .allow)
        denies = PolicyRuleIndex(document.rules, action: .deny)
        channelAllows = PolicyRuleIndex(document.channelRules, action: .allow)
        channelDenies = PolicyRuleIndex(document.channelRules, action: .deny)
        requestAllows = PolicyRuleIndex(document.requestRules, action: .allow)
        requestDenies = PolicyRuleIndex(document.requestRules, action: .deny)
        boundaries = PolicyTimeBoundaries(document)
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

    /// Returns whether the policy allows a connection, and by which rule. The result is the same whether the policy is enforced
    /// or only audited.
    package func verdict(_ question: PolicyQuery, at time: WallAndSteadyTime) -> PolicyVerdict {
        for subject in [question.from, question.to] + question.beside.flatMap({ [$0.from, $0.to] }) {
            if let refusal = revocationOrLockDenial(of: subject, at: time) { return refusal }
        }
        if let rule = firstMatchingRuleLabel(of: denies, channelDenies, question, .deny, time) {
            return PolicyVerdict(isAllowed: false, rule: ruleLabel(rule), reason: .policy)
        }
        // Only a callee's sidecar sees requests, and a callee in another pool doesn't enforce this policy.
        let isForeign: Bool = question.to.workload.isForeign
        let hidesRequests: Bool = isForeign || question.isInspected == false
        if hidesRequests,
            let rule = labelOfFirstMatchingHTTPRule(withAction: .deny, for: question, at: time)
        {
            let place: String = isForeign ? ", in another pool" : ", at a port that is not http"
            return PolicyVerdict(isAllowed: false, rule: ruleLabel(rule + place), reason: .policy)
        }
        if let rule = allowingRuleLabel(question, time)
            ?? (hidesRequests
                ? nil : labelOfFirstMatchingHTTPRule(withAction: .allow, for: question, at: time))
        {
            return PolicyVerdict(isAllowed: true, rule: ruleLabel(rule), reason: .finished)
        }
        switch document.unmatched {
        case .deny:
            return PolicyVerdict(isAllowed: false, rule: ruleLabel(RefusalAdvice.unmatched), reason: .policy)
        case .configs: return PolicyVerdict(isAllowed: true, rule: nil, reason: .finished)
        }
    }

    /// Returns the first rule that allows the whole flow, as opposed to only some of its requests.
    private func allowingRuleLabel(_ question: PolicyQuery, _ time: WallAndSteadyTime) -> String? {
        var allowing: PolicyQuery = question
        allowing.beside.removeAll { !$0.mayAllow }
        return firstMatchingRuleLabel(of: allows, channelAllows, allowing, .allow, time)
    }

    private func labelOfFirstMatchingHTTPRule(
        withAction action: PolicyRule.Action, for question: PolicyQuery, at time: WallAndSteadyTime
    )
        -> String?
    {
        let index: PolicyRuleIndex = action == .allow ? requestAllows : requestDenies
        guard !index.isEmpty else { return nil }
        return question.selfAndAlternativeQueries(for: action).compactMap {
            index.firstMatchingRuleIndex($0, in: document.requestRules) {
                $0.isActive(forRuleAction: action, at: time)
            }
        }
        .first.map { document.requestRules[$0].ruleLabel(index: $0) }
    }

    /// Returns the restrictions on the HTTP requests of an allowed flow, or nil if there are none.
    ///
    /// - Parameter needsRule: whether an enforced `unmatched: deny` restricts the flow even if no rule allows any of its requests.
    package func httpRequestRestriction(
        for question: PolicyQuery, at time: WallAndSteadyTime, needsRule: Bool = true
    )
        -> RequestRestriction?
    {
        var restriction = RequestRestriction(isEnforced: document.mode == .enforce)
        var allowed: [RequestRule] = []
        for (index, rule) in document.requestRules.enumerated()
        where rule.window.isActive(forRuleAction: rule.action, at: time)
            && question.selfAndAlternativeQueries(for: rule.action).contains(
                where: rule.matchesIgnoringTimeWindow)
        {
            switch rule.action {
            case .allow: allowed += rule.requests ?? []
            case .deny:
                restriction.denied.append(
                    .init(name: ruleLabel(rule.ruleLabel(index: index)), requests: rule.requests ?? []))
            }
        }
        // With `unmatched: deny`, limit the connection to the HTTP requests that rules allow. If the policy is only audited and
        // no rule allows any request, set no limit, because the connection's own log entry then reports the denial.
        if document.unmatched == .deny, needsRule && restriction.isEnforced || !allowed.isEmpty,
            allowingRuleLabel(question, time) == nil
        {
            restriction.allowed = .init(name: ruleLabel(RefusalAdvice.unmatchedRequest), requests: allowed)
        }
        return restriction.denied.isEmpty && restriction.allowed == nil ? nil : restriction
    }

    /// Returns the label of the first matching rule, as shown in the connection log. Rules for connections to port 6379 also
    /// apply to pub/sub channels.
    private func firstMatchingRuleLabel(
        of rules: PolicyRuleIndex, _ channelRules: PolicyRuleIndex, _ question: PolicyQuery,
        _ action: PolicyRule.Action, _ time: WallAndSteadyTime
    ) -> String? {
        func isOpen(_ window: PolicyRule.TimeWindow) -> Bool {
            window.isActive(forRuleAction: action, at: time)
        }
        if let index = rules.firstMatchingRuleIndex(question, in: document.rules, whereWindow: isOpen) {
            return document.rules[index].ruleLabel(index: index)
        }
        for other in question.beside {
            if let rule = firstMatchingRuleLabel(of: rules, channelRules, other, action, time) { return rule }
        }
        guard question.channel != nil, !channelRules.isEmpty else { return nil }
        return channelRules.firstMatchingRuleIndex(question, in: document.channelRules, whereWindow: isOpen)
            .map { document.channelRules[$0].ruleLabel(index: $0) }
    }

    /// Returns a denial if the policy has revoked or temporarily blocked (locked) this identity. Returns nil otherwise. If the
    /// policy is enforced, such an identity may have no connections within the mesh.
    package func revocationOrLockDenial(of subject: PolicySubject, at time: WallAndSteadyTime)
        -> PolicyVerdict?
    {
        if let index = indexOfMatchingRevocation(for: subject) {
            let revocation = document.revocations[index]
            return PolicyVerdict(
                isAllowed: false,
                rule: ruleLabel(
                    "revocations[\(index)] \(revocation.subject)\(reasonSuffix(revocation.reason))"),
                reason: .revocation)
        }
        if let index = indexOfUnexpiredLock(on: subject.workload, at: time) {
            let lock = document.locks[index]
            return PolicyVerdict(
                isAllowed: false,
                rule: ruleLabel("locks[\(index)] \(lock.pattern)\(reasonSuffix(lock.reason))"),
                reason: .lock)
        }
        return nil
    }

    /// Whether this certificate, or its signer, is revoked.
    package func isRevoked(_ subject: PolicySubject) -> Bool {
        indexOfMatchingRevocation(for: subject) != nil
    }

    /// Returns whether the policy key or issuer key with this ID is revoked.
    package func isRevoked(keyID: [UInt8]) -> Bool { revokedIssuers[keyID] != nil }

    private func indexOfMatchingRevocation(for subject: PolicySubject) -> Int? {
        // Another pool chooses its own instance IDs and serial numbers, so only that pool's policy revokes its certificates.
        guard let workload = subject.workload.local else { return nil }
        return revokedNames[workload] ?? subject.instance.flatMap { revokedInstances[$0] }
            ?? indexOfIssuerOrTokenRevocation(for: subject) ?? subject.serial.flatMap { revokedSerials[$0] }
    }

    private func indexOfIssuerOrTokenRevocation(for subject: PolicySubject) -> Int? {
        revokedIssuers[subject.issuerKeyID] ?? subject.guestTokenID.flatMap { revokedIssuers[$0] }
    }

    private func indexOfUnexpiredLock(on peer: PeerName, at time: WallAndSteadyTime) -> Int? {
        guard !locks.isEmpty else { return nil }
        func unexpiredLock(_ pattern: PeerPattern) -> Int? {
            locks[pattern]?.first {
                let until = document.locks[$0].until
                return time.clock < until || time.steady < until
            }
        }
        let workload: WorkloadName = peer.nameInPool
        for namespace in [IdentityPattern.NameComponent.exactly(workload.namespace), .any] {
            for name in [IdentityPattern.NameComponent.exactly(workload.name), .any] {
                let pattern = PeerPattern(IdentityPattern(namespace: namespace, name: name), in: peer.pool)
                if let held = unexpiredLock(pattern) { return held }
            }
        }
        return peer.isForeign ? unexpiredLock(.anyone) : nil
    }

    private func ruleLabel(_ text: String) -> String { "policy \(head.epoch) \(text)" }

    private func reasonSuffix(_ reason: String) -> String { reason.isEmpty ? "" : ": \(reason)" }

    /// Returns the next time after `time` at which a rule's window opens or closes or a lock expires, or nil if there is none.
    package func nextTimeBoundary(after time: WallTime) -> WallTime? { boundaries.next(after: time) }
}

extension PolicyQuery {
    /// Returns the queries to match a rule against: this query, and the other descriptions of the same connection in `beside`.
    /// For an allow rule, a description in `beside` is included only if its `mayAllow` is true.
    fileprivate func selfAndAlternativeQueries(for action: PolicyRule.Action) -> [PolicyQuery] {
        [self] + beside.filter { $0.mayAllow || action == .deny }
    }
}

extension PolicyRule.TimeWindow {
    fileprivate func isActive(forRuleAction action: PolicyRule.Action, at time: WallAndSteadyTime) -> Bool {
        action == .allow
            ? contains(time.clock) && contains(time.steady) : contains(time.clock) || contains(time.steady)
    }
}

/// The times at which a policy's decisions can change: when a rule's time window opens or closes, or a temporary block of an
/// identity expires.
private struct PolicyTimeBoundaries: Sendable {
    /// The absolute boundary times, in ascending order.
    private let moments: [WallTime]
    /// The daily boundaries, in minutes after midnight, in ascending order.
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
        [nextAbsoluteBoundary(after: time), nextDailyBoundary(after: time)].compactMap { $0 }.min()
    }

    private func nextAbsoluteBoundary(after time: WallTime) -> WallTime? {
        var low = 0
        var high = moments.count
        while low < high {
            let middle = (low + high) / 2
            if moments[middle] <= time { low = middle + 1 } else { high = middle }
        }
        return low < moments.count ? moments[low] : nil
    }

    private func nextDailyBoundary(after time: WallTime) -> WallTime? {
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
