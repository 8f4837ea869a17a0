// The epochs of a replica whose disk may have been set back to an older image.
//
// Theory of operation
//
//   Such a disk has forgotten the epochs that followed it, so counting on from its last one would use them again. A start
//   therefore takes its epoch from the clock, unless the log knows a higher one.
//
//   A clock that is behind may still yield an epoch that the others have passed. The replica then ends its process, and the
//   sidecar starts the next one, which takes a later epoch.

import Primitives

extension StateReplica {
    /// The first epoch that a start at this time may take. Its low bits are random, since two boots of one image on a machine
    /// without a battery show nearly the same time.
    static func leastEpoch(at time: WallTime, seed: UInt64) -> UInt32 {
        let steps = max(0, time.seconds - Limits.epochOriginSeconds) / 4
        return UInt32(min(steps * 16, Limits.clockEpochMaximum)) + UInt32(seed % 16)
    }

    /// A peer refuses this replica. Its epoch may be too low if it came from a clock that has been put forward since.
    mutating func doubtEpoch(at now: Now) {
        guard settings.takesEpochsFromClock, let begun = epochBegin,
            now.wall > begun.wall + (now.monotonic - begun.monotonic) + Limits.epochClockStep
        else { return }
        giveUpEpoch(for: store.replica.epoch)
    }

    /// Ends the process once the log has the epoch that is known to be used.
    mutating func giveUpEpoch(for used: UInt32) {
        guard restartRecord == nil, keepEpoch(used) else { return }
        restartRecord = lastRecord
        log.sync()
    }

    mutating func restartIfDue() {
        guard let record = restartRecord, durable >= record else { return }
        effects.append(
            .failed(
                "other replicas know a later run of \(store.replica), so its disk was rolled"
                    + " back; starting a new epoch"
            ))
    }
}

extension Limits {
    /// The beginning of 2025. Epochs follow the clock for 33 years from then.
    static let epochOriginSeconds: Int64 = 1_735_689_600
    /// Leaves room for 16 million starts after a clock that was far ahead.
    static let clockEpochMaximum: Int64 = 0xFF00_0000
    /// A wall clock that gains this much on the monotonic one was set.
    static let epochClockStep = MonotonicTime.Duration.seconds(30)
}
