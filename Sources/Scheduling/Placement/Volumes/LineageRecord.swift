// A host's record of the identity of one of its volumes. It lies outside of the volumes' directory, which may be the disk that is
// missing, and it outlives `mesh rm`. The host reports all its records in its status.

import Primitives

package struct LineageRecord: Hashable, Sendable {
    /// Why no program may start on the volume.
    package struct Hold: Hashable, Sendable {
        package enum Reason: String, Sendable {
            /// The directory isn't there.
            case missing
            /// The directory has no marker, or that of another volume.
            case foreign
            /// The directory's marker is behind the record.
            case older
            /// The directory is empty, and had entries.
            case emptied
            /// Another host has writes that the directory lacks.
            case behind
            /// A disk that was mounted inside the directory is missing.
            case unmounted
            /// The directory can't be examined.
            case unreadable
        }

        package let reason: Reason
        /// The host that has the data, or newer data; empty where none is known.
        package let host: String

        package init(_ reason: Reason, host: String = "") {
            self.reason = reason
            self.host = host
        }
    }

    /// Nil in a record that has only a hold.
    package var lineage: Lineage?
    /// The point in the directory's marker; nil where it has none, as a single file never has.
    package var marked: VolumePoint?
    /// False until the directory has existed. The first launch makes it.
    package var isMade = false
    package var hadEntries = false
    /// Whether an empty directory is usual, since its own program has emptied it.
    package var isSpool = false
    /// The user's directory that holds the data; empty where it lies in mesh's own.
    package var location = ""
    /// Set from an adoption, a restore or an accept until the volume is in use: it replaces all instances up to this epoch.
    package var chosenOver: UInt64?
    /// Whether the data in use came from an adoption, a restore or an accept, and wasn't created here by an apply.
    package var wasChosen: Bool = false
    package var hold: Hold?
    /// The mount points inside the directory, each with a leading slash.
    package var disks: [String] = []

    package init() {}

    /// `chosenOver` for a restore, whose lineage starts at point zero; nil for an adopted copy.
    package var restoredOver: UInt64? { lineage?.point.number == 0 ? chosenOver : nil }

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
        lineage = try fields.unlessNull(0, as: Lineage.init)
        marked = try fields.unlessNull(1, as: VolumePoint.init)
        isMade = fields.isTrue(2)
        hadEntries = fields.isTrue(3)
        isSpool = fields.isTrue(4)
        location = try fields.text(5)
        chosenOver = try? fields.unsigned(6, below: 1 << 62)
        if fields.has(8) { disks = try fields.texts(8) }
        wasChosen = fields.isTrue(9)
        guard let pair = try? CBORFields(array: fields[7]) else { return }
        hold = try Hold(Hold.Reason(rawValue: pair.text(0)) ?? .unreadable, host: pair.text(1))
    }
}
