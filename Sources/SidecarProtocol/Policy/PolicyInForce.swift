// The policy that a sidecar decides by, with its clocks and freshness.

import Identity
import Primitives

/// A single policy, or several concurrent ones, whose strictest verdict holds.
package struct PolicyInForce: Sendable {
    package private(set) var policies: [CompiledPolicy]
    /// When the policy was adopted: from it runs the clock that nobody can set.
    private let adoptedAt: Now
    /// Until when the newest beacon counts; nil before the first.
    package var freshUntil: MonotonicTime?

    package init(_ policy: CompiledPolicy, at now: Now) {
        policies = [policy]
        adoptedAt = now
    }

    /// Another policy that stands beside the first.
    package mutating func add(rival: CompiledPolicy) { policies.append(rival) }

    /// - Parameter held: the first one is the same as before.
    package mutating func replace(with held: [CompiledPolicy]) { policies = held }

    /// Whether channels of one flow may differ.
    package var namesChannels: Bool { policies.contains { !$0.document.channelRules.isEmpty } }

    package var asksForBeacons: Bool {
        policies.contains { !$0.document.freshnessKeys.isEmpty && $0.document.mode == .enforce }
    }

    func time(at now: Now) -> PolicyTime {
        PolicyTime(clock: now.wall, steady: adoptedAt.wall + (now.monotonic - adoptedAt.monotonic))
    }

    /// The strictest verdict of the policies in `enforce` mode, freshness included, and any verdict that was only audited.
    func verdict(
        _ question: PolicyQuestion, at now: Now
    ) -> (verdict: PolicyVerdict, audited: PolicyVerdict?) {
        let time = time(at: now)
        var allowed = PolicyVerdict(isAllowed: true, rule: nil, reason: .finished)
        var audited: PolicyVerdict?
        for policy in policies {
            let verdict = verdict(of: policy, question, time, now)
            switch (policy.document.mode, verdict.isAllowed) {
            case (.enforce, false): return (verdict, audited)
            case (.enforce, true): allowed.rule = allowed.rule ?? verdict.rule
            case (.audit, false): audited = audited ?? verdict
            case (.audit, true): break
            }
        }
        return (allowed, audited)
    }

    private func verdict(
        of policy: CompiledPolicy, _ question: PolicyQuestion, _ time: PolicyTime, _ now: Now
    ) -> PolicyVerdict {
        let verdict = policy.verdict(question, at: time)
        return verdict.isAllowed ? staleness(of: policy, now) ?? verdict : verdict
    }

    private func staleness(of policy: CompiledPolicy, _ now: Now) -> PolicyVerdict? {
        if policy.document.freshnessKeys.isEmpty { return nil }
        if let freshUntil, now.monotonic < freshUntil { return nil }
        return PolicyVerdict(
            isAllowed: false, rule: "policy \(policy.head.epoch) no fresh beacon", reason: .freshness)
    }

    /// Why nothing at all may pass between these; nil where rules alone decide.
    func refusal(of subjects: [PolicySubject], at now: Now) -> PolicyVerdict? {
        let time = time(at: now)
        for policy in policies where policy.document.mode == .enforce {
            for subject in subjects {
                if let refusal = policy.refusal(of: subject, at: time) { return refusal }
            }
            if let stale = staleness(of: policy, now) { return stale }
        }
        return nil
    }

    /// Whether a certificate, or what signed it, is revoked.
    func isRevoked(_ subject: PolicySubject) -> Bool {
        policies.contains { $0.document.mode == .enforce && $0.isRevoked(subject) }
    }

    /// When a verdict next changes by itself; nil: never. By both clocks.
    package func nextChange(after now: Now) -> MonotonicTime? {
        let time = time(at: now)
        var next: [MonotonicTime] = []
        for policy in policies {
            for clock in [time.clock, time.steady] {
                guard let boundary = policy.boundary(after: clock) else { continue }
                let (duration, isOver) = boundary.milliseconds.subtractingReportingOverflow(
                    clock.milliseconds)
                // Farther than a year: the timer is set again by then.
                let wait =
                    isOver ? Limits.policyTimerMaximum : .milliseconds(UInt64(max(0, min(duration, 1 << 35))))
                next.append(now.monotonic + min(wait, Limits.policyTimerMaximum))
            }
        }
        if let freshUntil, asksForBeacons, freshUntil > now.monotonic { next.append(freshUntil) }
        return next.min()
    }
}

extension Limits {
    static let policyTimerMaximum = MonotonicTime.Duration.seconds(86_400)
}
