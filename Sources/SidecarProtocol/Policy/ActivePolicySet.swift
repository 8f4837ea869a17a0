// The policy that a sidecar enforces, together with its time reference and beacon freshness.

import Identity
import Primitives

/// The policy that is in force. If several concurrent policies are in force, the strictest of their verdicts applies.
package struct ActivePolicySet: Sendable {
    package private(set) var policies: [CompiledPolicy]
    /// When the policy was adopted. The policy's steady clock is this time plus the monotonic time since, so it ignores
    /// wall-clock adjustments.
    private let adoptedAt: Now
    /// The time until which the latest beacon keeps the policy fresh. Nil before the first beacon.
    package var freshUntil: MonotonicTime?

    package init(_ policy: CompiledPolicy, at now: Now) {
        policies = [policy]
        adoptedAt = now
    }

    /// Adds a policy that is in force alongside the existing ones.
    package mutating func addAlongsideExistingPolicies(_ rival: CompiledPolicy) { policies.append(rival) }

    /// Replaces the list of policies in force. The first policy in `held` must be the same as before.
    package mutating func replacePolicies(with held: [CompiledPolicy]) { policies = held }

    /// Whether any policy has rules about individual channels, so that the channels of one flow may get different verdicts.
    package var hasChannelRules: Bool { policies.contains { !$0.document.channelRules.isEmpty } }

    package var requiresBeacons: Bool {
        policies.contains { !$0.document.freshnessKeys.isEmpty && $0.document.mode == .enforce }
    }

    func clockReadings(at now: Now) -> WallAndSteadyTime {
        WallAndSteadyTime(clock: now.wall, steady: adoptedAt.wall + (now.monotonic - adoptedAt.monotonic))
    }

    /// Returns the strictest verdict of the enforced policies, including the freshness check, and any denial by a policy in audit mode.
    func strictestVerdict(
        for question: PolicyQuery, at now: Now
    ) -> (verdict: PolicyVerdict, audited: PolicyVerdict?) {
        let time = clockReadings(at: now)
        var allowed = PolicyVerdict(isAllowed: true, rule: nil, reason: .finished)
        var audited: PolicyVerdict?
        for policy in policies {
            let verdict = verdictCheckingFreshness(of: policy, question, time, now)
            switch (policy.document.mode, verdict.isAllowed) {
            case (.enforce, false): return (verdict, audited)
            case (.enforce, true): allowed.rule = allowed.rule ?? verdict.rule
            case (.audit, false): audited = audited ?? verdict
            case (.audit, true): break
            }
        }
        return (allowed, audited)
    }

    private func verdictCheckingFreshness(
        of policy: CompiledPolicy, _ question: PolicyQuery, _ time: WallAndSteadyTime, _ now: Now
    ) -> PolicyVerdict {
        let verdict = policy.verdict(question, at: time)
        return verdict.isAllowed ? denialIfBeaconMissing(of: policy, now) ?? verdict : verdict
    }

    private func denialIfBeaconMissing(of policy: CompiledPolicy, _ now: Now) -> PolicyVerdict? {
        if policy.document.freshnessKeys.isEmpty { return nil }
        if let freshUntil, now.monotonic < freshUntil { return nil }
        return PolicyVerdict(
            isAllowed: false, rule: "policy \(policy.head.epoch) no fresh beacon", reason: .freshness)
    }

    /// Returns a verdict that denies all traffic of these subjects, or nil if there is none. The cause is a revocation, a lock (a
    /// temporary block of an identity) or a missing freshness beacon.
    func verdictBlockingAllTraffic(of subjects: [PolicySubject], at now: Now) -> PolicyVerdict? {
        let time = clockReadings(at: now)
        for policy in policies where policy.document.mode == .enforce {
            for subject in subjects {
                if let refusal = policy.revocationOrLockDenial(of: subject, at: time) { return refusal }
            }
            if let stale = denialIfBeaconMissing(of: policy, now) { return stale }
        }
        return nil
    }

    /// Returns whether an enforced policy revokes the subject's certificate or its issuer.
    func isCertificateOrIssuerRevoked(of subject: PolicySubject) -> Bool {
        policies.contains { $0.document.mode == .enforce && $0.isRevoked(subject) }
    }

    /// Returns the next time at which a verdict can change through the passage of time, by either clock, or nil if there is none.
    package func nextVerdictChangeTime(after now: Now) -> MonotonicTime? {
        let time = clockReadings(at: now)
        var next: [MonotonicTime] = []
        for policy in policies {
            for clock in [time.clock, time.steady] {
                guard let boundary = policy.nextTimeBoundary(after: clock) else { continue }
                let (duration, isOver) = boundary.milliseconds.subtractingReportingOverflow(
                    clock.milliseconds)
                // Cap the wait for a distant change, to avoid overflow. The timer is set again before that change is due.
                let wait =
                    isOver ? Limits.policyTimerMaximum : .milliseconds(UInt64(max(0, min(duration, 1 << 35))))
                next.append(now.monotonic + min(wait, Limits.policyTimerMaximum))
            }
        }
        if let freshUntil, requiresBeacons, freshUntil > now.monotonic { next.append(freshUntil) }
        return next.min()
    }
}

extension Limits {
    static let policyTimerMaximum = MonotonicTime.Duration.seconds(86_400)
}
