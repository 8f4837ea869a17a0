// The policy that a sidecar enforces, when it was adopted, and how long the last signed policy heartbeat keeps it fresh.

import Identity
import Primitives

/// The policy that is in force. Several policies may be in force if they were signed concurrently, and the strictest decision
/// then applies.
package struct ActivePolicySet: Sendable {
    package private(set) var policies: [CompiledPolicy]
    /// When the policy was adopted. Adding the monotonic time that has passed since then gives a clock that ignores wall-clock
    /// adjustments.
    private let adoptedAt: Now
    /// The time until which the latest signed policy heartbeat keeps the policy fresh. Nil before the first heartbeat or grace period.
    package var freshUntil: MonotonicTime?

    package init(_ policy: CompiledPolicy, at now: Now) {
        policies = [policy]
        adoptedAt = now
    }

    /// Adds a concurrently signed policy. The existing policies stay in force too.
    package mutating func addAlongsideExistingPolicies(_ rival: CompiledPolicy) { policies.append(rival) }

    /// Replaces the list of policies in force with `held`, which must start with the same policy as the current list.
    package mutating func replacePolicies(with held: [CompiledPolicy]) { policies = held }

    /// Whether any policy has rules about individual channels, so that the channels of one flow may get different verdicts.
    package var hasChannelRules: Bool { policies.contains { !$0.document.channelRules.isEmpty } }

    package var requiresBeacons: Bool {
        policies.contains { !$0.document.freshnessKeys.isEmpty && $0.document.mode == .enforce }
    }

    func clockReadings(at now: Now) -> WallAndSteadyTime {
        WallAndSteadyTime(clock: now.wall, steady: adoptedAt.wall + (now.monotonic - adoptedAt.monotonic))
    }

    /// Evaluates `question` against all policies. `verdict` is the strictest decision of the enforced policies, which includes
    /// checking for a recent signed policy heartbeat. `audited` is a denial by a policy in audit mode, if any.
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

    /// Returns a denial if an enforced policy blocks all traffic of one of these workloads; otherwise nil. The cause is a
    /// revocation, a temporary block of an identity, or a missing signed policy heartbeat.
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

    /// Returns when a policy decision can next change merely because time passes, or nil if none can. Checks both the wall clock
    /// and the clock that ignores wall-clock adjustments.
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
