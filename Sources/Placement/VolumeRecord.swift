// What a host knows about a volume that lies on it, or about its copy of another host's volumes. It keeps each record in a
// file, and tells all of them in its status.

import Primitives

package struct VolumeRecord: Hashable, Sendable {
    /// How the backups of a volume have gone. Times are in seconds since 1970, and 0 for never.
    package struct Backups: Hashable, Sendable {
        package var time: UInt64 = 0
        /// When one was last restored, to see that it can be.
        package var trialTime: UInt64 = 0
        /// When this host found backups that another volume of the name has left. The schedule counts from then.
        package var foundTime: UInt64 = 0
        /// When the service was last started on a restored one, and passed its checks.
        package var startTime: UInt64 = 0
        /// A hash of the place and the key that all this is about.
        package var place = ""
        /// The id of the repository that was found there; empty before that, and in records of earlier releases.
        package var repository = ""
        /// Whether the trouble came after the backup was made. Another backup wouldn't help then.
        package var isMade = false
        /// Why the last one failed; empty where it didn't.
        package var trouble = ""

        package init() {}
    }

    /// How a volume came from a copy, after its former home was lost. Both times are in milliseconds.
    package struct TakeoverNote: Hashable, Sendable {
        package let source: String
        package let time: UInt64
        package let copyAge: UInt64
    }

    /// As `NAMESPACE/NAME`. A copy has all volumes that share a service, from one moment.
    package var volumes: [String]
    /// Of the order by which the data was written. Data of a higher epoch is newer, whatever the clocks say.
    package var epoch: UInt64
    /// The host that a copy came from; empty for a volume.
    package var source = ""
    /// The moment that a copy shows, in milliseconds since 1970 by its source's clock.
    package var time: UInt64 = 0
    package var bytes: UInt64 = 0
    /// The workloads that write a copy's volumes, as `NAMESPACE/NAME`.
    package var workloads: [String] = []
    /// Why a volume lacks copies; empty where it has all.
    package var trouble = ""
    package var backups = Backups()
    /// The clocks of a copy's source and of its holder when it was offered, in milliseconds since 1970; 0 where unknown.
    package var sourceClock: UInt64 = 0
    package var ownClock: UInt64 = 0
    package var takeover: TakeoverNote?

    package init(volumes: [String], epoch: UInt64) { (self.volumes, self.epoch) = (volumes, epoch) }

    package var isCopy: Bool { !source.isEmpty }

    /// The note for a volume that is made of this copy. Its age is true however far the two hosts' clocks are apart.
    ///
    /// - Parameter now: by the holder's clock, in milliseconds since 1970.
    package func takeover(at now: UInt64) -> TakeoverNote {
        TakeoverNote(
            source: source, time: now, copyAge: max(now + sourceClock, time + ownClock) - time - ownClock)
    }

    package var item: CBOR {
        let note: CBOR? = takeover.map {
            .array([.text($0.source), .unsigned($0.time), .unsigned($0.copyAge)])
        }
        return .array([
            .array(volumes.map { .text($0) }), .unsigned(epoch), .text(source), .unsigned(time),
            .unsigned(bytes),
            .array(workloads.map { .text($0) }), .text(trouble),
            .unsigned(backups.time), .unsigned(backups.trialTime), .text(backups.trouble),
            .unsigned(backups.foundTime), .unsigned(sourceClock), .unsigned(ownClock), note ?? .null,
            .array([
                .unsigned(backups.startTime), .text(backups.place), .bool(backups.isMade),
                .text(backups.repository),
            ]),
        ])
    }

    package init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 7, case .unsigned(let epoch) = parts[1],
            case .text(let source) = parts[2], case .unsigned(let time) = parts[3],
            case .unsigned(let bytes) = parts[4], case .text(let trouble) = parts[6],
            max(epoch, time, bytes) < 1 << 62
        else { throw .unexpected(field: "volume record") }
        self.init(volumes: try VolumeRecord.texts(parts[0]), epoch: epoch)
        (self.source, self.time, self.bytes, self.trouble) = (source, time, bytes, trouble)
        workloads = try VolumeRecord.texts(parts[5])
        guard parts.count >= 11, case .unsigned(let made) = parts[7], case .unsigned(let tried) = parts[8],
            case .text(let failure) = parts[9], case .unsigned(let found) = parts[10],
            max(made, tried, found) < 1 << 40
        else { return }
        (backups.time, backups.trialTime, backups.trouble) = (made, tried, failure)
        backups.foundTime = found
        if parts.count >= 15, case .array(let more) = parts[14], more.count >= 3,
            case .unsigned(let started) = more[0], started < 1 << 40, case .text(let place) = more[1]
        {
            (backups.startTime, backups.place, backups.isMade) = (started, place, more[2] == .bool(true))
            if more.count >= 4, case .text(let id) = more[3] { backups.repository = id }
        }
        if parts.count >= 14 { readTakeover(Array(parts[11...])) }
    }

    private mutating func readTakeover(_ parts: [CBOR]) {
        if case .unsigned(let source) = parts[0], case .unsigned(let own) = parts[1],
            max(source, own) < 1 << 50
        {
            (sourceClock, ownClock) = (source, own)
        }
        guard case .array(let note) = parts[2], note.count >= 3, case .text(let source) = note[0],
            case .unsigned(let time) = note[1], case .unsigned(let age) = note[2], max(time, age) < 1 << 50
        else { return }
        takeover = TakeoverNote(source: source, time: time, copyAge: age)
    }

    package static func texts(_ item: CBOR) throws(CBORError) -> [String] {
        var fields = CBORFields()
        fields[0] = item
        return try fields.texts(0, "names")
    }
}
