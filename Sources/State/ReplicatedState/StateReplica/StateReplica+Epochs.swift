// Chooses a replica's epoch safely, even if its disk was rolled back to an older image. The epoch is a restart counter that is
// part of the replica's ID.
//
// Theory of operation
//
//   A rolled-back disk has lost the later epochs, so incrementing its last epoch would reuse them. A starting replica therefore
//   derives its epoch from the clock, unless the log has a higher one.
//
//   A clock that is behind may still yield an epoch that the other replicas have already passed. The replica then exits, and the
//   sidecar starts a new process, which chooses a later epoch.

import Primitives

extension StateReplica {
    /// Returns the lowest epoch that a replica may use if it starts at `time`. The epoch's low bits are random, because two boots
    /// of one disk image on a machine without a clock battery see nearly the same time.
    static func clockDerivedMinimumEpoch(at time: WallTime, seed: UInt64) -> UInt32 {
        let steps = max(0, time.seconds - Limits.epochOriginSeconds) / 4
        return UInt32(min(steps * 16, Limits.clockEpochMaximum)) + UInt32(seed % 16)
    }

    /// Called when a peer rejects this replica. The replica's restart counter (epoch) may be too low if it was derived from the
    /// clock and the clock has since jumped forward. In that case, schedules a restart with a new counter value.
    mutating func restartIfClockJumped(at now: Now) {
        guard settings.takesEpochsFromClock, let begun = epochBegin,
            now.wall > begun.wall + (now.monotonic - begun.monotonic) + Limits.epochClockStep
        else { return }
        persistUsedEpochBeforeRestart(store.replica.epoch)
    }

    /// Writes to the log that the value `used` of the replica's restart counter (epoch) is taken. Once that write is durable, the
    /// process exits, so that the replica restarts with a higher value.
    mutating func persistUsedEpochBeforeRestart(_ used: UInt32) {
        guard restartRecord == nil, persistEpoch(used) else { return }
        restartRecord = lastRecord
        log.requestSync()
    }

    mutating func exitOnceUsedEpochIsDurable() {
        guard let record = restartRecord, durable >= record else { return }
        effects.append(
            .failed(
                "other replicas know a later run of \(store.replica), so its disk was rolled"
                    + " back; starting a new epoch"
            ))
    }
}

extension Limits {
    /// The start of 2025 in Unix time. Clock-derived epochs last for 33 years from then.
    static let epochOriginSeconds: Int64 = 1_735_689_600
    /// The highest epoch that is derived from the clock. Even if the clock was far ahead, this cap leaves epochs for 16 million
    /// more starts.
    static let clockEpochMaximum: Int64 = 0xFF00_0000
    /// How much the wall clock must gain on the monotonic clock to count as having been set forward.
    static let epochClockStep = MonotonicTime.Duration.seconds(30)
}
