// The troubles that the agents write into files. Most count only once they have lasted, since each change has them for a moment. Pure.

import Placement
import Primitives

struct ReportedTroubles {
    private var since: [String: MonotonicTime] = [:]

    private static func delay(of kind: Trouble.Kind) -> MonotonicTime.Duration {
        switch kind {
        case .site, .severalHomes: .seconds(30)
        case .waiting: .seconds(60)
        case .copy, .takeover: CopyTroubles.lateDuration
        default: .seconds(0)
        }
    }

    /// - Parameter known: the troubles so far, which outlast a runner.
    mutating func lasting(_ reported: [Trouble], known: [Trouble], at now: MonotonicTime) -> [Trouble] {
        since = Dictionary(reported.map { ($0.key, since[$0.key] ?? now) }) { first, _ in first }
        let keys = Set(known.map(\.key))
        return reported.filter { trouble in
            keys.contains(trouble.key)
                || now - (since[trouble.key] ?? now) >= ReportedTroubles.delay(of: trouble.kind)
        }
    }
}
