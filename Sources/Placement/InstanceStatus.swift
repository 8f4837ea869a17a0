// One instance as its host shows it to `mesh ps` on the others. It has points in time, not spans, so it changes only when
// the instance does. A program's output is no part of it: that is for holders of an operator's key.

import Identity
import Primitives
import Workloads

package struct InstanceStatus: Hashable, Sendable {
    /// Without its process, file and span.
    private var row: ManagedWorkload
    /// When its state began; of one that waits, its next start. By its host's clock.
    private var time: WallTime

    /// - Parameter former: keeps its time where the state is the same, since two clocks never agree to the millisecond.
    package init(_ kept: ManagedWorkload, at now: WallTime, after former: InstanceStatus?) {
        row = ManagedWorkload(
            workload: kept.workload, source: "", state: kept.state, process: 0, span: .seconds(0),
            restarts: kept.restarts, lastEnd: String(kept.lastEnd.prefix(InstanceStatus.textMaximum)))
        (row.number, row.isUnready, row.nextRun) = (kept.number, kept.isUnready, kept.nextRun)
        row.health = kept.health.map { ManagedWorkload.Health(state: $0.state, reason: "") }
        let span = Int64(clamping: kept.span.milliseconds)
        time = WallTime(milliseconds: max(0, now.milliseconds &+ (kept.state == .waiting ? span : -span)))
        if let former, former.row == row,
            span == 0 || (former.time.milliseconds &- time.milliseconds).magnitude < 2_000
        {
            time = former.time
        }
    }

    private static let textMaximum = 120

    package var slot: Slot { row.slot }

    package func row(at now: WallTime) -> ManagedWorkload {
        var row = row
        let since = now.milliseconds &- time.milliseconds
        row.span = .milliseconds(UInt64(clamping: min(row.state == .waiting ? 0 &- since : since, 1 << 40)))
        return row
    }

    var item: CBOR {
        .array([
            row.slot.item, .text(row.state.rawValue), .unsigned(UInt64(clamping: time.milliseconds)),
            .unsigned(row.restarts), .text(row.lastEnd), .text(row.health?.state.rawValue ?? ""),
            .bool(row.isUnready),
            .unsigned(UInt64(clamping: row.nextRun?.milliseconds ?? 0)),
        ])
    }

    /// Nil for an entry that can't be read, such as one with a state of a later version.
    init?(_ item: CBOR) {
        guard case .array(let parts) = item, parts.count >= 8, let slot = try? Slot(parts[0]),
            case .text(let word) = parts[1], let state = ManagedWorkload.State(rawValue: word),
            case .unsigned(let since) = parts[2], case .unsigned(let restarts) = parts[3],
            case .text(let end) = parts[4], case .text(let health) = parts[5],
            case .unsigned(let next) = parts[7],
            max(since, next) <= Limits.wallTimeMaximum
        else { return nil }
        row = ManagedWorkload(
            workload: slot.workload, source: "", state: state, process: 0, span: .seconds(0),
            restarts: restarts,
            lastEnd: end)
        (row.number, row.isUnready) = (slot.number, parts[6] == .bool(true))
        row.health = ManagedWorkload.Health.State(rawValue: health).map { .init(state: $0, reason: "") }
        row.nextRun = next == 0 ? nil : WallTime(milliseconds: Int64(next))
        time = WallTime(milliseconds: Int64(since))
    }
}
