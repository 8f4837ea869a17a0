// An instance's status as its host reports it for `mesh ps` on other hosts. It holds timestamps rather than durations, so it
// changes only when the instance does. It excludes the program's output, which only holders of an operator key may see.

import Identity
import Orders
import Primitives
import Workloads

package struct InstanceStatus: Hashable, Sendable {
    /// The instance's details, with the process ID, source file and duration cleared.
    private var row: ManagedWorkload
    /// The time at which the current state began or, if the instance is waiting, at which it will next start. Measured by the
    /// clock of the instance's host.
    private var time: WallTime

    /// Creates the status of an instance. Reuses the timestamp of the previous status, `former`, if the state is unchanged and
    /// the timestamps are nearly equal. Otherwise jitter between the wall and monotonic clocks would change the status on every
    /// call.
    package init(_ kept: ManagedWorkload, at now: WallTime, after former: InstanceStatus?) {
        row = ManagedWorkload(
            workload: kept.workload, source: "", state: kept.state, process: 0, duration: .seconds(0),
            restarts: kept.restarts, lastEnd: String(kept.lastEnd.prefix(InstanceStatus.textMaximum)))
        row.number = kept.number
        row.isUnready = kept.isUnready
        row.nextRun = kept.nextRun
        row.exitCode = kept.exitCode
        row.health = kept.health.map { ManagedWorkload.Health(state: $0.state, reason: "") }
        let duration = Int64(clamping: kept.duration.milliseconds)
        time = WallTime(
            milliseconds: max(0, now.milliseconds &+ (kept.state == .waiting ? duration : -duration)))
        if let former, former.row == row,
            duration == 0 || (former.time.milliseconds &- time.milliseconds).magnitude < 2_000
        {
            time = former.time
        }
    }

    private static let textMaximum = 120

    package var slot: Slot { row.slot }
    var isStopped: Bool { row.state == .stopped }

    package func makeManagedWorkloadRow(at now: WallTime) -> ManagedWorkload {
        var row = row
        let since = now.milliseconds &- time.milliseconds
        row.duration = .milliseconds(
            UInt64(clamping: min(row.state == .waiting ? 0 &- since : since, 1 << 40)))
        return row
    }

    var item: CBOR {
        .array(
            [
                row.slot.item, .text(row.state.rawValue), time.item,
                .unsigned(row.restarts), .text(row.lastEnd), .text(row.health?.state.rawValue ?? ""),
                .bool(row.isUnready),
                .unsigned(UInt64(clamping: row.nextRun?.milliseconds ?? 0)),
            ] + (row.exitCode.map { [.unsigned(UInt64(clamping: $0))] } ?? []))
    }

    /// Decodes a status. Returns nil if it is unreadable, for example because its state is from a later release.
    init?(_ item: CBOR) {
        do throws(CBORError) {
            let fields = try CBORFields(array: item)
            let slot = try Slot(fields.item(0))
            row = try ManagedWorkload(
                workload: slot.workload, source: "", state: fields.enumCase(1), process: 0,
                duration: .seconds(0),
                restarts: fields.unsigned(3), lastEnd: fields.text(4))
            time = try fields.wallTime(2)
            row.number = slot.number
            let health = ManagedWorkload.Health.State(rawValue: try fields.text(5))
            row.health = health.map { .init(state: $0, reason: "") }
            row.isUnready = fields.isTrue(6)
            row.exitCode = fields[8]?.asUnsigned.map { Int32(clamping: $0) }
            row.nextRun = fields[7] == .unsigned(0) ? nil : try fields.wallTime(7)
        } catch { return nil }
    }
}
