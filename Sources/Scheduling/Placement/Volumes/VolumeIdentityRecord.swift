// A host's record of the identity of one of its volumes. The record is stored outside the directory of the volumes, because the
// disk with that directory may go missing. The record survives `mesh rm`. The host reports all such records in its host status.

import Primitives

package struct VolumeIdentityRecord: Hashable, Sendable {
    /// The reason why no program may start on the volume.
    package struct StartBlocker: Hashable, Sendable {
        package enum Reason: String, Sendable {
            /// The volume's directory doesn't exist. Also used if the host has no history for the volume, and the directory is
            /// empty although data is expected.
            case missing
            /// The directory may hold other data than the volume's. For example, the extended attribute that identifies the
            /// volume is missing from the directory or names another volume, or another host has a current copy with a different
            /// ID.
            case foreign
            /// The volume version in the directory's extended attribute is older than the version that the host has recorded.
            case older
            /// The directory is empty, although it used to have entries.
            case emptied
            /// Another host has writes that the directory lacks.
            case behind
            /// A disk that was mounted inside the directory is missing.
            case unmounted
            /// The directory can't be examined.
            case unreadable
        }

        package let reason: Reason
        /// The host that has the volume's data, or a newer version of that data than this host has. Empty if no such host is known.
        package let host: String

        package init(_ reason: Reason, host: String = "") {
            self.reason = reason
            self.host = host
        }
    }

    /// The volume's ID and version history. Nil if this value exists only to store `hold`, the reason why no program may start on
    /// the volume.
    package var lineage: VolumeLineage?
    /// The volume version that was last read from or written to an extended attribute of the directory, or nil if there is none.
    /// A volume that is a single file never has the attribute.
    package var marked: VolumeVersion?
    /// Whether the volume's directory has ever existed. The first launch creates it.
    package var isMade = false
    package var hadEntries = false
    /// Whether the volume's own program has emptied the directory before. If so, an empty directory is normal for this volume.
    package var isSpool = false
    /// The path of the user's own directory, if the volume's data is stored there. Empty if the data is in a directory that mesh
    /// manages.
    package var location = ""
    /// This data supersedes all other copies of the volume whose epoch is at most this value. The epoch increases each time the
    /// volume moves to another host. Set when the data is explicitly adopted, restored or accepted, and cleared once the volume
    /// is in use.
    package var chosenOver: UInt64?
    /// Whether the volume's current data was explicitly chosen, by adopting, restoring or accepting it. Set only when
    /// `chosenOver` is cleared. False for data that `mesh apply` created on this host.
    package var wasChosen: Bool = false
    package var hold: StartBlocker?
    /// The mount points inside the directory, each with a leading slash.
    package var disks: [String] = []

    package init() {}

    /// The value of `chosenOver` if the data starts a new version history; otherwise nil. The data then supersedes other copies
    /// up to that value. Data that was accepted, imported or restored from a backup starts a new history, at version number 0.
    package var epochSupersededByRestore: UInt64? { lineage?.point.number == 0 ? chosenOver : nil }

    package var item: CBOR {
        let fields: [CBOR] = [
            lineage?.item ?? .null, marked?.item ?? .null, .bool(isMade), .bool(hadEntries), .bool(isSpool),
            .text(location), chosenOver.map { .unsigned($0) } ?? .null,
            hold.map { .texts([$0.reason.rawValue, $0.host]) } ?? .null,
        ]
        if wasChosen { return .array(fields + [.texts(disks), .bool(true)]) }
        return .array(fields + (disks.isEmpty ? [] : [.texts(disks)]))
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "lineage record", atLeast: 8)
        lineage = try fields.optionalValue(0, as: VolumeLineage.init)
        marked = try fields.optionalValue(1, as: VolumeVersion.init)
        isMade = fields.isTrue(2)
        hadEntries = fields.isTrue(3)
        isSpool = fields.isTrue(4)
        location = try fields.text(5)
        chosenOver = try? fields.unsigned(6, below: 1 << 62)
        if fields.has(8) { disks = try fields.texts(8) }
        wasChosen = fields.isTrue(9)
        guard let pair = try? CBORFields(array: fields[7]) else { return }
        hold = try StartBlocker(
            StartBlocker.Reason(rawValue: pair.text(0)) ?? .unreadable, host: pair.text(1))
    }
}
