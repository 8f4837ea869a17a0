// The domain's memory of the jobs that have run. Pure.
//
// Theory of operation
//
//   The placer knows nothing of it, and gives a job's slot to another host whenever the last one has left. That host asks its
//   ledger first, and shows a recorded run as ended without starting it. Each host takes the latest record of each slot from all
//   statuses, and repeats it in its own. So a record outlives the host that made it. Another run, as after `mesh restart`, has
//   another id, and the records of the former one are dropped.

import Identity
import Primitives
import Workloads

package struct RunLedger: Sendable {
    package private(set) var records: [Slot: RunRecord]
    /// The run that each standing order asks for.
    private var runs: [WorkloadName: UInt64] = [:]

    package init(_ records: [Slot: RunRecord] = [:]) { self.records = records }

    /// - Parameter run: nil where the workload is removed, or is no job.
    package mutating func follow(_ run: UInt64?, of name: WorkloadName) {
        guard runs[name] != run || run == nil else { return }
        runs[name] = run
        records = records.filter { $0.key.workload != name || $0.value.run == run }
    }

    package mutating func hear(_ status: HostStatus) {
        for (slot, record) in status.details.runs where record.run == runs[slot.workload] {
            if self[slot].map(record.supersedes) ?? true { records[slot] = record }
        }
    }

    /// Nil unless the record is of the run that the order asks for.
    package subscript(slot: Slot) -> RunRecord? {
        records[slot].flatMap { $0.run == runs[slot.workload] ? $0 : nil }
    }

    /// Records the state of an instance on this host.
    ///
    /// - Parameter time: nil keeps that of the record, if there is one.
    package mutating func note(
        _ state: RunRecord.State, failures: UInt32 = 0, time: WallTime? = nil, of slot: Slot, on host: String,
        at now: WallTime
    ) {
        guard let run = runs[slot.workload] else { return }
        let known: RunRecord? = self[slot]
        let time: WallTime = time ?? known?.time ?? now
        if let known {
            let isSame: Bool =
                known.state == state && known.time == time && (state.isOver || known.failures == failures)
            if isSame || known.state.isOver && !state.isOver { return }
        }
        records[slot] = RunRecord(
            run: run, number: (known?.number ?? 0) + 1, host: host, state: state, failures: failures,
            time: time)
    }
}
