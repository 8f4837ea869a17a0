// Debounces the problems that agent processes report in files. Most problems raise an alert only after a delay, because they
// appear briefly during any change. Does no I/O.

import Placement
import Primitives

struct AgentAlertDebouncer {
    private var since: [String: MonotonicTime] = [:]

    private static func alertDelay(for kind: AlertCondition.Kind) -> MonotonicTime.Duration {
        switch kind {
        case .site, .severalHomes: .seconds(30)
        case .waiting: .seconds(60)
        case .copy, .takeover: VolumeCopyFailureDetector.lateDuration
        default: .seconds(0)
        }
    }

    /// Returns the reported problems that should raise an alert: those that already have one, and those that have lasted long enough.
    ///
    /// - Parameter known: the problems that already have an alert. This list survives a restart of the runner.
    mutating func conditionsToRaise(
        reported: [AlertCondition], alreadyRaised known: [AlertCondition], at now: MonotonicTime
    ) -> [AlertCondition] {
        since = Dictionary(reported.map { ($0.key, since[$0.key] ?? now) }) { first, _ in first }
        let keys = Set(known.map(\.key))
        return reported.filter { trouble in
            keys.contains(trouble.key)
                || now - (since[trouble.key] ?? now) >= AgentAlertDebouncer.alertDelay(for: trouble.kind)
        }
    }
}
