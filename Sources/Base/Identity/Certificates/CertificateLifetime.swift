// When a certificate is renewed, and when a missing renewal raises an alarm.

import Primitives

/// The life of a certificate, from its issue to the end of what it proves. All in wall time.
package struct CertificateLifetime: Hashable, Sendable {
    /// The time of issue: not-before without its backdating.
    package let begin: WallTime
    package let end: WallTime

    /// - Parameter end: where the chain above it ends first; else its own not-after.
    package init(of certificate: Certificate, end: WallTime? = nil) {
        self.end = min(end ?? certificate.notAfter, certificate.notAfter)
        let issue = certificate.notBefore + Limits.certificateBackdating
        begin = issue < self.end ? issue : min(certificate.notBefore, self.end)
    }

    /// Half of its life: it is renewed then, so that a renewal that fails has the other half to be repeated.
    package var half: WallTime { WallTime(milliseconds: begin.milliseconds + length / 2) }

    /// From then on any manager renews the certificate. Before, only its signing root does, since hosts of earlier
    /// releases are sure to know that root.
    package var handover: WallTime { WallTime(milliseconds: begin.milliseconds + length / 100 * 58) }

    /// The time at which a missing renewal raises an alarm.
    package var alarm: WallTime {
        WallTime(milliseconds: begin.milliseconds + length / 100 * CertificateLifetime.alarmPercent)
    }

    /// How much of the lifetime is over, in percent, 0 to 100.
    package func percentUsed(at now: WallTime) -> Int {
        guard length > 0, now < end else { return 100 }
        return Int(max(0, now.milliseconds - begin.milliseconds) / max(1, length / 100)).clampedToPercent
    }

    package func isAlarming(at now: WallTime) -> Bool { now >= alarm }

    /// The remaining lifetime; zero after its end.
    package func left(at now: WallTime) -> MonotonicTime.Duration { now.duration(until: end) }

    /// When to renew. A clock earlier than the time of issue was set back: peers would refuse the certificate, so it is
    /// renewed at once, as it is after half its life.
    package func renewal(at now: WallTime) -> WallTime {
        now + Limits.certificateBackdating < begin ? now : half
    }

    /// The delay between attempts to renew: a tenth of the lifetime, within bounds.
    package var retry: MonotonicTime.Duration {
        let tenth = MonotonicTime.Duration.milliseconds(UInt64(clamping: min(length / 10, 1 << 40)))
        return min(max(tenth, Limits.renewalRetryMinimum), Limits.renewalRetry)
    }

    private var length: Int64 { max(0, end.milliseconds - begin.milliseconds) }

    private static let alarmPercent: Int64 = 66
}

extension WallTime {
    /// Zero where `end` isn't later. In milliseconds up to a bound: millennia would overflow as nanoseconds.
    package func duration(until end: WallTime) -> MonotonicTime.Duration {
        let (left, over) = end.milliseconds.subtractingReportingOverflow(milliseconds)
        return .milliseconds(over ? 1 << 42 : UInt64(clamping: min(max(0, left), 1 << 42)))
    }
}

extension Int {
    fileprivate var clampedToPercent: Int { Swift.min(100, self) }
}

extension Limits {
    /// The shortest delay between attempts to renew a certificate; short lifetimes are for tests.
    package static let renewalRetryMinimum = MonotonicTime.Duration.milliseconds(100)
}
