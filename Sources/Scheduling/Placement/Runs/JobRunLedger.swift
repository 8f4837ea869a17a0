// The domain's ledger of the jobs that have run. Performs no I/O.
//
// Theory of operation
//
//   The scheduler doesn't consult this ledger, and may assign a job's instance to another host after the previous host has left.
//   The new host checks its ledger first. If the run is recorded there, the host shows the run as finished and doesn't start it.
//
//   Each host takes the latest record of each instance from all host statuses, and republishes that record in its own status. So
//   a record outlives the host that created it. A new run, as after `mesh restart`, has a different ID, and the records of the
//   previous run are dropped.

import Identity
import Primitives
import Workloads

package struct JobRunLedger: Sendable {
    package private(set) var records: [Slot: JobRunRecord]
    /// For each job, the ID of the run that the job's current deployment asks for.
    private var runs: [WorkloadName: UInt64] = [:]

    package init(_ records: [Slot: JobRunRecord] = [:]) { self.records = records }

    /// Sets the ID of the job run that the deployment of `name` asks for, and drops the records of that job's other runs. `run`
    /// is nil if the workload's runs aren't tracked, for example because it was removed, isn't a job, or runs on every host.
    package mutating func setRunIDAndDropOtherRuns(_ run: UInt64?, of name: WorkloadName) {
        guard runs[name] != run || run == nil else { return }
        runs[name] = run
        records = records.filter { $0.key.workload != name || $0.value.run == run }
    }

    package mutating func mergeRecords(from status: HostStatus) {
        for (slot, record) in status.details.runs where record.run == runs[slot.workload] {
            if self[slot].map(record.supersedes) ?? true { records[slot] = record }
        }
    }

    /// The record of a job instance's run. Nil unless the record is for the run that the job's deployment order currently requests.
    package subscript(slot: Slot) -> JobRunRecord? {
        records[slot].flatMap { $0.run == runs[slot.workload] ? $0 : nil }
    }

    /// Records the state of an instance on this host.
    ///
    /// - Parameter time: the run's time, or nil to keep the time of the existing record, if there is one.
    package mutating func recordState(
        _ state: JobRunRecord.State, failures: UInt32 = 0, time: WallTime? = nil, of slot: Slot,
        on host: String,
        at now: WallTime
    ) {
        guard let run = runs[slot.workload] else { return }
        let known: JobRunRecord? = self[slot]
        let time: WallTime = time ?? known?.time ?? now
        if let known {
            let isSame: Bool =
                known.state == state && known.time == time && (state.isFinished || known.failures == failures)
            if isSame || known.state.isFinished && !state.isFinished { return }
        }
        records[slot] = JobRunRecord(
            run: run, number: (known?.number ?? 0) + 1, host: host, state: state, failures: failures,
            time: time)
    }
}
