// When a certificate is renewed, and when a missing renewal raises an alarm.

import Primitives

/// A certificate's lifetime in wall-clock time, from its issue until it or its chain expires.
package struct CertificateLifetime: Hashable, Sendable {
    /// The time of issue: the certificate's `notBefore` without its backdating.
    package let begin: WallTime
    package let end: WallTime

    /// Creates the lifetime of `certificate`.
    ///
    /// - Parameter end: the expiry of the certificate's chain, which applies if it is earlier than the certificate's own.
    package init(of certificate: Certificate, end: WallTime? = nil) {
        self.end = min(end ?? certificate.notAfter, certificate.notAfter)
        let issue = certificate.notBefore + Limits.certificateBackdating
        begin = issue < self.end ? issue : min(certificate.notBefore, self.end)
    }

    /// The midpoint of the lifetime, at which the certificate is renewed. That leaves the second half for retrying a failed renewal.
    package var midpoint: WallTime { WallTime(milliseconds: begin.milliseconds + length / 2) }

    /// The time from which any manager may renew the certificate: 58 % of the certificate's lifetime. Each manager has its own
    /// root key. Until this time, the renewal is normally left to the domain's first host, and to the manager whose root signed
    /// the certificate. Hosts of earlier releases are sure to know that root.
    package var renewalByAnyManagerTime: WallTime {
        WallTime(milliseconds: begin.milliseconds + length / 100 * 58)
    }

    /// The time from which the renewal counts as overdue: 66 % of the lifetime.
    package var alarmTime: WallTime {
        WallTime(milliseconds: begin.milliseconds + length / 100 * CertificateLifetime.alarmPercent)
    }

    /// Returns the elapsed share of the lifetime, from 0 to 100 percent.
    package func percentUsed(at now: WallTime) -> Int {
        guard length > 0, now < end else { return 100 }
        return Int(max(0, now.milliseconds - begin.milliseconds) / max(1, length / 100)).clampedToPercent
    }

    package func isRenewalOverdue(at now: WallTime) -> Bool { now >= alarmTime }

    /// Returns the remaining lifetime, or zero after expiry.
    package func remaining(at now: WallTime) -> MonotonicTime.Duration { now.duration(until: end) }

    /// Returns the time at which to renew: normally the lifetime's midpoint. If the clock was set back to before the
    /// certificate's validity, returns `now`, because peers would reject the certificate.
    package func renewalTime(at now: WallTime) -> WallTime {
        now + Limits.certificateBackdating < begin ? now : midpoint
    }

    /// The delay between attempts to renew: a tenth of the lifetime, within bounds.
    package var retryDelay: MonotonicTime.Duration {
        let tenth = MonotonicTime.Duration.milliseconds(UInt64(clamping: min(length / 10, 1 << 40)))
        return min(max(tenth, Limits.renewalRetryMinimum), Limits.renewalRetry)
    }

    private var length: Int64 { max(0, end.milliseconds - begin.milliseconds) }

    private static let alarmPercent: Int64 = 66
}

extension WallTime {
    /// Returns the time until `end`, or zero if `end` isn't later. The result is capped at about 139 years, so that it fits in
    /// nanoseconds.
    package func duration(until end: WallTime) -> MonotonicTime.Duration {
        let (left, over) = end.milliseconds.subtractingReportingOverflow(milliseconds)
        return .milliseconds(over ? 1 << 42 : UInt64(clamping: min(max(0, left), 1 << 42)))
    }
}

extension Int {
    fileprivate var clampedToPercent: Int { Swift.min(100, self) }
}

extension Limits {
    /// The shortest delay between attempts to renew a certificate. The minimum applies to lifetimes of under a second.
    package static let renewalRetryMinimum = MonotonicTime.Duration.milliseconds(100)
}
