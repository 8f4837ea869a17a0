// The last run of a job's instance, as every host stores and repeats it in its status.

import Primitives
import Workloads

package struct RunRecord: Hashable, Sendable {
    package enum State: Hashable, Sendable {
        /// The run may start on any host: it is to be tried again, mesh has interrupted it, or it follows a schedule.
        case open
        /// The program runs, or ran when its host was lost.
        case begun
        case exited(code: Int32)
        case killed(signal: Int32)
        /// The job's deadline has ended the run.
        case expired

        package var isOver: Bool { self != .open && self != .begun }
    }

    /// See `WorkloadSpec.runID`.
    package let run: UInt64
    /// Rises with each change.
    let number: UInt64
    package let host: String
    package let state: State
    /// The tries that have failed.
    package let failures: UInt32
    /// When its first try began; under a schedule, the last time that was followed.
    package let time: WallTime

    /// An end is final, so it wins over the record of a host that hasn't heard of it.
    func supersedes(_ other: RunRecord) -> Bool {
        (state.isOver ? 1 : 0, number, host) > (other.state.isOver ? 1 : 0, other.number, other.host)
    }
}

extension [Slot: RunRecord] {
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
                    .bitPattern(value), .unsigned(UInt64(record.failures)), record.time.item,
                ])
            })
    }

    package init(runs items: [CBOR]) throws(CBORError) {
        self = [:]
        for item in items {
            let row = try CBORFields(array: item, of: "runs", atLeast: 8)
            let state: RunRecord.State =
                switch try row.unsigned(4) {
                case 0: .open
                case 2: .exited(code: try row.bitPattern(5))
                case 3: .killed(signal: try row.bitPattern(5))
                case 4: .expired
                // A later release's state is no licence to run it again.
                default: .begun
                }
            self[try Slot(row.item(0))] = try RunRecord(
                run: row.unsigned(1), number: row.unsigned(2, below: 1 << 62), host: row.text(3, maximum: 64),
                state: state,
                failures: row.integer(6), time: row.wallTime(7))
        }
    }
}
