// A record of the last run of a job's instance. Hosts store the record and republish it in their host statuses.

import Primitives
import Workloads

package struct JobRunRecord: Hashable, Sendable {
    package enum State: Hashable, Sendable {
        /// Any host may start the job. This is the case if the job is to be retried, was interrupted by mesh, or runs on a schedule.
        case open
        /// The program is running, or was running when its host was lost.
        case begun
        case exited(code: Int32)
        case killed(signal: Int32)
        /// The run was stopped at the job's deadline.
        case expired

        package var isFinished: Bool { self != .open && self != .begun }
    }

    /// The ID of the run; see `WorkloadSpec.jobRunID`.
    package let run: UInt64
    /// A revision number that increases with each change of the record.
    let number: UInt64
    package let host: String
    package let state: State
    /// The number of failed attempts.
    package let failures: UInt32
    /// When this run was first recorded. For a workload that is declared as a job, that is when the first attempt began. For a
    /// job with a schedule, this is instead the time up to which the schedule was handled.
    package let time: WallTime

    /// Returns whether this record replaces `other`. A finished record beats an unfinished one, because a finished state is
    /// final. Otherwise the higher revision wins.
    func supersedes(_ other: JobRunRecord) -> Bool {
        (state.isFinished ? 1 : 0, number, host) > (other.state.isFinished ? 1 : 0, other.number, other.host)
    }
}

extension [Slot: JobRunRecord] {
    package var item: CBOR {
        .array(
            sorted { $0.key < $1.key }.map { slot, record in
                let (kind, value): (UInt64, Int32) =
                    switch record.state {
                    case .open: (0, 0)
                    case .begun: (1, 0)
                    case .exited(let code): (2, code)
                    case .killed(let signal): (3, signal)
                    case .expired: (4, 0)
                    }
                return .array([
                    slot.item, .unsigned(record.run), .unsigned(record.number), .text(record.host),
                    .unsigned(kind),
                    .unsignedBitPattern(of: value), .unsigned(UInt64(record.failures)), record.time.item,
                ])
            })
    }

    package init(runs items: [CBOR]) throws(CBORError) {
        self = [:]
        for item in items {
            let row = try CBORFields(array: item, of: "runs", atLeast: 8)
            let state: JobRunRecord.State =
                switch try row.unsigned(4) {
                case 0: .open
                case 2: .exited(code: try row.int32FromBitPattern(5))
                case 3: .killed(signal: try row.int32FromBitPattern(5))
                case 4: .expired
                // Treat an unknown state from a later release as started, so that the job isn't run again.
                default: .begun
                }
            self[try Slot(row.item(0))] = try JobRunRecord(
                run: row.unsigned(1), number: row.unsigned(2, below: 1 << 62), host: row.text(3, maximum: 64),
                state: state,
                failures: row.integer(6), time: row.wallTime(7))
        }
    }
}
