// Forward compatibility: the rules for versions and unknown fields that certificates, announcements and tombstones share.
//
// Theory of operation
//
//   Such a structure is a CBOR map with unsigned keys. Fields 0 and 1 are the version that wrote it and the lowest version that
//   may read it. Keys below 64 belong to the first schema. Later schemas add keys from 64 on: an even key if older readers may
//   ignore the field, and an odd key if they may not. So a reader
//     - rejects a structure whose minimum reader version is above its own,
//     - rejects an unknown key that is odd, below 64, or not an unsigned integer,
//     - preserves every other unknown field, and with it the structure's exact encoding.

/// The two format versions in an encoded structure: the version of its writer, and the lowest version that a reader must have.
package struct WireFormatVersion: Hashable, Sendable {
    /// The format version that this code writes, which is also the highest minimum reader version that it accepts.
    package static let current: UInt64 = 1

    package var writer: UInt64
    package var minimumReader: UInt64

    package init(writer: UInt64 = current, minimumReader: UInt64 = current) {
        self.writer = writer
        self.minimumReader = minimumReader
    }
}

package struct VersionedCBORFields: Sendable {
    package enum FieldKey {
        package static let version: UInt64 = 0
        package static let minimumReader: UInt64 = 1
    }

    package enum DecodingFailure: Error, Equatable, Sendable {
        case needsReader(version: UInt64)
        case unknownCriticalField(UInt64)
        case malformed(CBORError)
    }

    /// The fields that this reader knows, including the two version fields.
    package var known: CBORFields
    package let version: WireFormatVersion
    /// The unknown fields, unchanged.
    package let unknown: [CBOR.Pair]

    package init(version: WireFormatVersion = WireFormatVersion(), unknown: [CBOR.Pair] = []) {
        self.version = version
        self.unknown = unknown
        known = CBORFields()
        known[FieldKey.version] = .unsigned(version.writer)
        known[FieldKey.minimumReader] = .unsigned(version.minimumReader)
    }

    /// Decodes the map, and checks its version and unknown fields.
    ///
    /// - Parameters:
    ///   - keys: the structure's keys in the first schema, other than the two version keys.
    ///   - later: the known keys that were added after the first schema.
    package init(
        canonical bytes: [UInt8], of structure: String, keys: ClosedRange<UInt64>, later: Set<UInt64> = []
    ) throws(DecodingFailure) {
        let fields: CBORFields
        let version: WireFormatVersion
        do {
            fields = try CBORFields(try CBOR(canonical: bytes), of: structure)
            version = WireFormatVersion(
                writer: try fields.unsigned(FieldKey.version, "version"),
                minimumReader: try fields.unsigned(FieldKey.minimumReader, "minimum reader"))
        } catch { throw .malformed(error) }
        guard version.minimumReader <= WireFormatVersion.current else {
            throw .needsReader(version: version.minimumReader)
        }
        var unknown: [CBOR.Pair] = []
        for pair in fields.pairs {
            guard case .unsigned(let key) = pair.key else {
                throw .malformed(.unexpected(field: "key of \(structure)"))
            }
            if key <= FieldKey.minimumReader || keys.contains(key) || later.contains(key) { continue }
            guard key >= 64, key % 2 == 0 else { throw .unknownCriticalField(key) }
            unknown.append(pair)
        }
        known = fields
        for pair in unknown { if case .unsigned(let key) = pair.key { known[key] = nil } }
        self.version = version
        self.unknown = unknown
    }

    package func encoded() -> [UInt8] { CBOR.map(known.pairs + unknown).encoded() }
}
