// A host's record of one of its volumes, or of its copy of another host's volumes. The host stores each record in a file, and
// reports all of them in its status.

import Primitives

package struct VolumeRecord: Hashable, Sendable {
    /// The status of a volume's backups. Times are in seconds since 1970, and 0 means never.
    package struct BackupStatus: Hashable, Sendable {
        package var time: UInt64 = 0
        /// The time of the last backup that was made before the volume moved to this host or was restored. This time shows that a
        /// backup can be restored, but the backup schedule ignores it.
        package var formerTime: UInt64 = 0
        /// Set if the last backup combined several of a project's services that share no volume: a short hash of the names of the
        /// volumes in that backup. Empty otherwise.
        package var jointKey: String = ""
        /// When a backup was last restored as a test.
        package var trialTime: UInt64 = 0
        /// The time at which this host discovered existing backups of the volume's name, made for example by a previous home host
        /// or for an earlier volume. The next backup is scheduled from this time.
        package var foundTime: UInt64 = 0
        /// When the service was last started on a restored backup, and passed its checks.
        package var startTime: UInt64 = 0
        /// A hash of the backups' location and key.
        package var location = ""
        /// The ID of the backup repository at that location. Empty until it is found, and in records of earlier releases. A
        /// volume that has moved may have the placeholder `unknownRepository` instead.
        package var repository = ""
        /// Whether the last backup was made, and the error in `trouble` occurred only afterwards. If so, repeating the backup
        /// wouldn't help.
        package var isMade = false
        /// The reason why the last backup, or the restore test or cleanup after it, failed. Empty if all succeeded.
        package var trouble = ""

        package init() {}
    }

    /// Describes a failover: the volume was created from a copy after its previous home host was lost. `time` and `copyAge` are
    /// in milliseconds.
    package struct TakeoverRecord: Hashable, Sendable {
        package let source: String
        package let time: UInt64
        package let copyAge: UInt64
    }

    /// The volumes, as `NAMESPACE/NAME`. A copy contains all volumes that share a service, captured at the same moment.
    package var volumes: [String]
    /// The version counter (epoch) that the service's deployment had when the data was written. Data with a higher epoch is
    /// newer, regardless of clocks.
    package var epoch: UInt64
    /// The host that a copy came from, or empty if this record describes the volume itself.
    package var source = ""
    /// The time at which a copy was captured, in milliseconds since 1970 by the source host's clock.
    package var time: UInt64 = 0
    package var bytes: UInt64 = 0
    /// For a copy, the workloads that write to the original volumes, as `NAMESPACE/NAME`.
    package var workloads: [String] = []
    /// For a volume, the reason why it lacks copies. For a copy, the reason why this host can't unpack it. Empty if there is no
    /// problem.
    package var trouble = ""
    package var backups = BackupStatus()
    /// The clocks of the sending host (`sourceClock`) and of the receiving host (`ownClock`) when the copy was offered, in
    /// milliseconds since 1970. 0 if unknown.
    package var sourceClock: UInt64 = 0
    package var ownClock: UInt64 = 0
    package var takeover: TakeoverRecord?
    /// If this record describes a copy, the version history of each copied volume that has data. Empty if the host that sent the
    /// copy, or the host that stores it, runs an earlier release.
    package var lineages: [String: VolumeLineage] = [:]
    /// Whether a copy combines the data of several services that share no volume. If so, replaying a database's write-ahead log
    /// must not advance the database past the time at which the other volumes were copied.
    package var hasSeveralParts: Bool = false
    /// The session of the synchronous copy, or 0. For a volume, the session of the copy from which a takeover created the volume.
    package var session: UInt64 = 0
    /// The position in the session's journal at which the copy's index ends. Nil if the index contains the whole session.
    package var journalPosition: Int?

    package init(volumes: [String], epoch: UInt64) {
        self.volumes = volumes
        self.epoch = epoch
    }

    package var isCopy: Bool { !source.isEmpty }

    /// Returns the `TakeoverRecord` for a volume that is created from this copy. The copy's age is corrected for the clock offset
    /// between the source host and the host that stores the copy.
    ///
    /// - Parameter now: the time by the clock of the host that stores the copy, in milliseconds since 1970.
    package func makeTakeoverRecord(at now: UInt64) -> TakeoverRecord {
        TakeoverRecord(
            source: source, time: now, copyAge: max(now + sourceClock, time + ownClock) - time - ownClock)
    }

    package var item: CBOR {
        let note: CBOR? = takeover.map {
            .array([.text($0.source), .unsigned($0.time), .unsigned($0.copyAge)])
        }
        let formerBackup: [CBOR] =
            backups.formerTime == 0 && backups.jointKey.isEmpty
            ? [] : [.unsigned(backups.formerTime), .text(backups.jointKey)]
        let journal: [CBOR] = [.unsigned(session), journalPosition.map { .unsigned(UInt64($0)) } ?? .null]
        let later: [CBOR] =
            session != 0
            ? [lineages.item, .bool(hasSeveralParts)] + journal
            : hasSeveralParts ? [lineages.item, .bool(true)] : lineages.isEmpty ? [] : [lineages.item]
        return .array(
            [
                .texts(volumes), .unsigned(epoch), .text(source), .unsigned(time),
                .unsigned(bytes),
                .texts(workloads), .text(trouble),
                .unsigned(backups.time), .unsigned(backups.trialTime), .text(backups.trouble),
                .unsigned(backups.foundTime), .unsigned(sourceClock), .unsigned(ownClock), note ?? .null,
                .array(
                    [
                        .unsigned(backups.startTime), .text(backups.location), .bool(backups.isMade),
                        .text(backups.repository),
                    ] + formerBackup),
            ] + later)
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "volume record", atLeast: 7)
        volumes = try fields.texts(0, "names")
        epoch = try fields.unsigned(1, below: 1 << 62)
        source = try fields.text(2)
        time = try fields.unsigned(3, below: 1 << 62)
        bytes = try fields.unsigned(4, below: 1 << 62)
        workloads = try fields.texts(5, "names")
        trouble = try fields.text(6)
        lineages = try [String: VolumeLineage](fields, 15)
        hasSeveralParts = fields.isTrue(16)
        session = fields[17]?.asUnsigned ?? 0
        journalPosition = fields[18]?.asCounter.map { Int($0) }
        guard let backups = try? BackupStatus(fields) else { return }
        self.backups = backups
        guard fields.has(13) else { return }
        if let source = fields[11]?.asUnsigned, let own = fields[12]?.asUnsigned, max(source, own) < 1 << 50 {
            sourceClock = source
            ownClock = own
        }
        guard let note = try? CBORFields(array: fields[13]) else { return }
        takeover = try? TakeoverRecord(
            source: note.text(0), time: note.unsigned(1, below: 1 << 50),
            copyAge: note.unsigned(2, below: 1 << 50))
    }
}

extension VolumeRecord.BackupStatus {
    fileprivate init(_ record: CBORFields) throws(CBORError) {
        time = try record.unsigned(7, below: 1 << 40)
        trialTime = try record.unsigned(8, below: 1 << 40)
        trouble = try record.text(9)
        foundTime = try record.unsigned(10, below: 1 << 40)
        guard let more = try? CBORFields(array: record[14], atLeast: 3),
            let started = try? more.unsigned(0, below: 1 << 40), let place = more[1]?.asText
        else { return }
        startTime = started
        self.location = place
        isMade = more.isTrue(2)
        repository = more[3]?.asText ?? ""
        formerTime = (try? more.unsigned(4, below: 1 << 40)) ?? 0
        jointKey = more[5]?.asText ?? ""
    }
}

extension VolumeRecord.BackupStatus {
    /// Returns the time from which the backup schedule counts, or nil if the last backup is dated more than an hour in the future.
    package func backupScheduleStartTime(at now: WallTime) -> WallTime? {
        let limit = UInt64(clamping: now.seconds) + 3_600
        return time > limit ? nil : WallTime(seconds: Int64(max(time, foundTime > limit ? 0 : foundTime)))
    }
}

extension VolumeRecord {
    /// The hidden `mesh` subcommand that updates the volumes' copies on other hosts a last time. `mesh-runner` starts it when
    /// this host shuts down.
    package static let lastCopiesSubcommand: String = "volume-last-copies"
}
