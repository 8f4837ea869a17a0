// The identity and history (lineage) of one volume's content. Performs no I/O.
//
// Theory of operation
//
//   A volume's name doesn't identify its data, because a disk may be empty or rolled back to a disk image. So a volume has a
//   random ID, and its home host creates a new version (`point`) for everything that it sends. A version's epoch and number
//   decide which copy of the volume is used. The history decides which copy may be overwritten: normally only an ancestor
//   of the new content. Version numbers alone can't prove ancestry, because a rolled-back disk reaches the same numbers again.

import Primitives

package struct VolumeVersion: Hashable, Sendable {
    package var epoch: UInt64
    package var number: UInt64
    package var nonce: UInt64

    package init(epoch: UInt64, number: UInt64, nonce: UInt64) {
        self.epoch = epoch
        self.number = number
        self.nonce = nonce
    }

    package func isOlder(than other: VolumeVersion) -> Bool { (epoch, number) < (other.epoch, other.number) }
}

/// The value of the extended attribute on a volume's root directory. The value ties the directory to the volume's lineage
/// (history) record.
package struct VolumeIdentityMarker: Hashable, Sendable {
    package static let attribute = "user.mesh.volume"

    package var id: UInt64
    package var point: VolumeVersion

    package init(id: UInt64, point: VolumeVersion) {
        self.id = id
        self.point = point
    }
}

package struct VolumeLineage: Hashable, Sendable {
    /// The versions of the volume that another host may have.
    package struct VersionsSentToHost: Hashable, Sendable {
        package var confirmed: VolumeVersion?
        /// The versions most recently offered to the host. Any of these versions may have arrived even if no confirmation came back.
        package var offered: [VolumeVersion] = []

        var points: [VolumeVersion] { (confirmed.map { [$0] } ?? []) + offered }
    }

    package let id: UInt64
    package var point: VolumeVersion
    package private(set) var history: [String: VersionsSentToHost] = [:]

    package init(id: UInt64, point: VolumeVersion) {
        self.id = id
        self.point = point
    }

    package var marker: VolumeIdentityMarker { VolumeIdentityMarker(id: id, point: point) }

    /// Returns whether this content equals `other`, or was derived from it by writes.
    package func descends(from other: VolumeLineage) -> Bool {
        guard id == other.id else { return false }
        // Finding `other` in the history isn't enough: `other` must also be older. A snapshot's history may include versions
        // newer than the snapshot, because PostgreSQL's write-ahead log continues to be sent during a transfer.
        return point == other.point
            || other.point.isOlder(than: point) && history.values.contains { $0.points.contains(other.point) }
    }

    package mutating func advanceVersion(toEpoch epoch: UInt64 = 0, nonce: UInt64) {
        point = VolumeVersion(epoch: max(epoch, point.epoch), number: point.number + 1, nonce: nonce)
    }

    /// Records that a version of the volume is being offered to `host`. The caller must save the updated history to disk before
    /// sending the offer.
    package mutating func recordOfferedVersion(_ offered: VolumeVersion, to host: String) {
        var holder: VersionsSentToHost = history[host] ?? VersionsSentToHost()
        holder.offered = Array((holder.offered + [offered]).suffix(Limits.lineageOffersMaximum))
        history[host] = holder
        guard history.count > Limits.lineageHoldersMaximum else { return }
        func latestVersionSortKey(_ name: String) -> (UInt64, String) {
            (history[name]?.points.last?.number ?? 0, name)
        }
        if let oldest = history.keys.filter({ $0 != host }).min(by: {
            latestVersionSortKey($0) < latestVersionSortKey($1)
        }) {
            history[oldest] = nil
        }
    }

    /// Records that `host` has confirmed storing the volume version `held` on its disk.
    package mutating func recordConfirmedVersion(_ held: VolumeVersion, by host: String) {
        guard let holder = history[host], holder.confirmed?.isOlder(than: held) != false else { return }
        history[host]?.confirmed = held
    }
}

extension Limits {
    /// The number of offered volume versions that are remembered per host. If a host's copy has a version that is no longer
    /// remembered, that copy is kept under another name instead of being overwritten.
    package static let lineageOffersMaximum = 4
    package static let lineageHoldersMaximum = 16
}

// MARK: - Encoding

extension VolumeVersion {
    var item: CBOR { .array([.unsigned(epoch), .unsigned(number), .unsigned(nonce)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "volume point", atLeast: 3)
        try self.init(
            epoch: fields.unsigned(0, below: 1 << 62), number: fields.unsigned(1, below: 1 << 62),
            nonce: fields.unsigned(2))
    }
}

extension VolumeIdentityMarker {
    package func encoded() -> [UInt8] { CBOR.array([.unsigned(id), point.item]).encoded() }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: try CBOR(canonical: bytes), of: "volume marker", atLeast: 2)
        try self.init(id: fields.unsigned(0), point: VolumeVersion(fields.item(1)))
    }
}

extension VolumeLineage {
    package var item: CBOR {
        let holders = CBOR.textKeyedMap(history) {
            .array([$0.confirmed?.item ?? .null] + $0.offered.map(\.item))
        }
        return .array([.unsigned(id), point.item, holders])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "lineage", atLeast: 3)
        try self.init(id: fields.unsigned(0), point: VolumeVersion(fields.item(1)))
        history = try fields.textKeyedMap(2, "history") { item in
            guard let points = item.asArray, let first = points.first,
                let offered = try? points.dropFirst().map(VolumeVersion.init)
            else { return nil }
            return VersionsSentToHost(confirmed: try? VolumeVersion(first), offered: offered)
        }
    }
}

extension [String: VolumeLineage] {
    package var item: CBOR { .textKeyedMap(self) { $0.item } }

    /// Decodes the lineages in field `key`. The result is empty if the field is missing, as in messages of earlier releases.
    package init(_ fields: CBORFields, _ key: UInt64) throws(CBORError) {
        self = fields.has(key) ? try fields.textKeyedMap(key, "lineages") { try? VolumeLineage($0) } : [:]
    }
}
