// The configuration, effects and status of the state's log.

import Primitives

package struct StateLogConfiguration: Hashable, Sendable {
    package enum FsyncPolicy: Hashable, Sendable {
        /// Every write is synced. Records appended during a sync share the next one.
        case always
        /// Records are written immediately, and synced at most this much later.
        case interval(MonotonicTime.Duration)
        /// New records are synced only when a segment, a snapshot or the log is closed, or on `requestSync`.
        case none
    }

    /// The policy for records that were durable and can't be read any more.
    package enum DamageRepairPolicy: Hashable, Sendable {
        /// Refuse to open the log, and change no file.
        case refuse
        /// Keep the records that precede the damage, and rename later files to `damaged-…`. Used by `mesh state repair`.
        case keepPrefix
    }

    package var group: StateGroupID
    package var segmentBytes: Int
    package var fsync: FsyncPolicy
    package var repair: DamageRepairPolicy

    /// Creates a configuration. `segmentBytes` is clamped to the range from `Limits.stateSegmentBytesMinimum` to
    /// `Limits.stateSegmentBytesMaximum`, and rounded down to whole sectors.
    package init(
        group: StateGroupID, segmentBytes: Int = Limits.stateSegmentBytes, fsync: FsyncPolicy = .always,
        repair: DamageRepairPolicy = .refuse
    ) {
        self.group = group
        let bytes = min(
            max(segmentBytes, Limits.stateSegmentBytesMinimum), Limits.stateSegmentBytesMaximum)
        self.segmentBytes = bytes / StateLogSegment.sectorBytes * StateLogSegment.sectorBytes
        self.fsync = fsync
        self.repair = repair
    }
}

/// An output of `StateLog`: a disk job for the I/O shell, or an event for the log's owner.
package enum StateLogEffect: Equatable, Sendable {
    case perform(DiskJob)

    // The following cases are emitted while the log is being opened, in the order listed.

    /// A chunk of the snapshot, exactly as it was written.
    case chunk([UInt8])
    /// Discard all chunks received so far, because the snapshot is damaged. An older snapshot may follow.
    case forget
    /// A record after the snapshot. The snapshot may already include its effect.
    case record(sequence: UInt64, type: UInt8, payload: [UInt8])
    case opened(StateLogOpenResult)
    case refused(StateLogError)

    // Effects while the log is open.

    /// All records up to this sequence number are durable.
    case durable(through: UInt64)
    /// The log has outgrown its snapshot, so the owner should call `beginSnapshot`.
    case snapshotWanted
    /// `appendSnapshot` accepts chunks again.
    case snapshotRoom
    /// A snapshot that covers all records up to this sequence number is durable.
    case snapshotDone(through: UInt64)
    /// Writing the snapshot failed, and the log continues without it.
    case snapshotFailed(String)
    /// The disk is full, so ordinary records are rejected from now on.
    case full
    /// Disk space is available again.
    case spaceReturned
    case closed
    /// The process must exit immediately, because the disk can no longer be trusted.
    case crash(String)
}

/// The condition in which the log was found when it was opened.
package struct StateLogOpenResult: Hashable, Sendable {
    /// Whether the directory contained no state.
    package var isNew: Bool
    /// Whether the log was closed cleanly and is complete. If not, unsynced records may have been lost.
    package var isClean: Bool
    /// The sequence number of the last record, or of the snapshot if that is later. 0 if there is neither.
    package var last: UInt64
    /// The number of bytes dropped from a write that a crash interrupted.
    package var tornBytes: Int
    /// The damage that was discarded under `DamageRepairPolicy.keepPrefix`.
    package var damage: StateFileDamage?

    package init(isNew: Bool, isClean: Bool, last: UInt64, tornBytes: Int, damage: StateFileDamage? = nil) {
        self.isNew = isNew
        self.isClean = isClean
        self.last = last
        self.tornBytes = tornBytes
        self.damage = damage
    }
}

/// The location at which previously durable records can no longer be read.
package struct StateFileDamage: Error, Hashable, Sendable, CustomStringConvertible {
    package var file: String
    package var offset: Int
    /// The sequence number of the first lost record. For a damaged snapshot, the last record that the snapshot covers.
    package var sequence: UInt64
    package var reason: String

    package init(file: String, offset: Int, sequence: UInt64, reason: String) {
        self.file = file
        self.offset = offset
        self.sequence = sequence
        self.reason = reason
    }

    package var description: String {
        "\(file) is damaged at byte \(offset), record \(sequence): \(reason)"
    }
}

/// The reason why a log can't be opened or doesn't accept a record.
package enum StateLogError: Error, Hashable, Sendable, CustomStringConvertible {
    case damaged(StateFileDamage)
    case foreignGroup(file: String, StateGroupID)
    case disk(DiskFailure)
    case notOpen
    case full
    case tooLarge(bytes: Int)
    /// Too many bytes are waiting to be written, because the disk is too slow.
    case backlog(bytes: Int)

    package var description: String {
        switch self {
        case .damaged(let damage):
            "\(damage); restore it from a replica or a backup, or discard the data after the damage"
                + " with `mesh state repair`"
        case .foreignGroup(let file, let group):
            "the state directory belongs to another workload or trust domain and was not changed (\(file)"
                + " belongs to group \(group)): move the directory away, or set MESH_STATE_DIR to another"
                + " directory"
        case .disk(let failure) where failure.kind == .barred:
            "\(failure.detail); nothing was changed. If another user restored the files, chown"
                + " them to the current user"
        case .disk(let failure) where failure.kind == .exhausted:
            "\(failure.detail); the files are not the cause. Raise the memory or open file limit,"
                + " and restart the workload"
        case .disk(let failure): failure.detail
        case .notOpen: "the state is still loading, or was closed"
        case .full: "the disk is full; writes are refused until there is space again"
        case .tooLarge(let bytes):
            "record too large: \(bytes) bytes (limit \(Limits.statePayloadBytesMaximum))"
        case .backlog(let bytes): "\(bytes) bytes are waiting to be written to disk; try again"
        }
    }
}

extension StateLogError {
    /// Returns `description` or, if the files belong to the workload's other consistency mode, instructions for converting them.
    func descriptionWithConversionAdvice(
        configuredMode kind: StateLogContents.ConsistencyMode, otherModeGroup other: StateGroupID?
    ) -> String {
        guard case .foreignGroup(_, let group) = self, group == other else { return description }
        let found: StateLogContents.ConsistencyMode = kind == .strong ? .eventual : .strong
        return
            "the state directory has `consistency: \(found.rawValue)`, but the config specifies"
            + " \(kind.rawValue): to convert it, run `mesh state export WORKLOAD FILE`, move the"
            + " directory away, and run `mesh state import --consistency \(kind.rawValue) WORKLOAD FILE`"
    }
}

/// The log's statistics, for INFO's `storage` section.
package struct StateLogStatus: Hashable, Sendable {
    package var last: UInt64
    package var durable: UInt64
    package var segments: Int
    /// The total size of the log and snapshot files.
    package var bytes: Int
    /// The last record that the latest snapshot covers, or 0 if there is no snapshot.
    package var snapshotSequence: UInt64
    package var snapshotBytes: Int
    package var isSnapshotRunning: Bool
    package var isFull: Bool
    /// The number of times the log has been synced.
    package var syncs: UInt64
    /// The number of bytes waiting to be written to disk.
    package var unwrittenBytes: Int
}

/// A segment of the log, as its header describes it.
struct StateLogSegment: Hashable {
    static let sectorBytes = 512

    var number: UInt64
    /// The sequence number of the segment's first record.
    var first: UInt64
    var size: Int
    var seed: UInt32

    init(header: StateFileHeader) {
        number = header.number
        first = header.sequence
        size = Int(clamping: header.size)
        seed = header.seed
    }

    var file: String { StateFileName.segment(number).name }
}

/// A file in a state's directory, identified by its name.
enum StateFileName: Hashable {
    case segment(UInt64)
    case snapshot(UInt64)
    /// The marker of a clean shutdown, which records where the log ended.
    case clean
    /// A preallocated file that will become the log's next segment.
    case spare
    case unfinishedSnapshot, unfinishedClean
    case damaged(String)

    static let segmentPrefix = "log-"
    static let snapshotPrefix = "snapshot-"
    static let damagedPrefix = "damaged-"

    var name: String {
        switch self {
        case .segment(let number): StateFileName.segmentPrefix + StateFileName.hexDigits(number)
        case .snapshot(let sequence): StateFileName.snapshotPrefix + StateFileName.hexDigits(sequence)
        case .clean: "clean"
        case .spare: "spare"
        case .unfinishedSnapshot: "snapshot.tmp"
        case .unfinishedClean: "clean.tmp"
        case .damaged(let name): StateFileName.damagedPrefix + name
        }
    }

    /// Parses a file name. Returns nil if it isn't one of the log's files.
    init?(name: String) {
        switch name {
        case "clean": self = .clean
        case "spare": self = .spare
        case "snapshot.tmp": self = .unfinishedSnapshot
        case "clean.tmp": self = .unfinishedClean
        default:
            if let number = StateFileName.parseNumber(name, afterPrefix: StateFileName.segmentPrefix) {
                self = .segment(number)
            } else if let sequence = StateFileName.parseNumber(
                name, afterPrefix: StateFileName.snapshotPrefix)
            {
                self = .snapshot(sequence)
            } else if name.hasPrefix(StateFileName.damagedPrefix) {
                self = .damaged(String(name.dropFirst(StateFileName.damagedPrefix.count)))
            } else {
                return nil
            }
        }
    }

    private static func hexDigits(_ number: UInt64) -> String {
        let text = String(number, radix: 16)
        return String(repeating: "0", count: 16 - text.count) + text
    }

    private static func parseNumber(_ name: String, afterPrefix prefix: String) -> UInt64? {
        guard name.hasPrefix(prefix), name.utf8.count == prefix.utf8.count + 16 else { return nil }
        let digits = name.dropFirst(prefix.count)
        guard let number = UInt64(digits, radix: 16), self.hexDigits(number) == digits else { return nil }
        return number
    }
}
