// Conversions between single CBOR items and Swift values. `CBORFields` uses them to read whole structures.

// MARK: - Reading (nil if the item has another type)

extension CBOR {
    package var asUnsigned: UInt64? { if case .unsigned(let number) = self { number } else { nil } }
    package var asBool: Bool? { if case .bool(let flag) = self { flag } else { nil } }
    package var asText: String? { if case .text(let text) = self { text } else { nil } }
    package var asBytes: [UInt8]? { if case .bytes(let bytes) = self { bytes } else { nil } }
    package var asArray: [CBOR]? { if case .array(let items) = self { items } else { nil } }

    /// The entries of a map that have text keys; nil if this item isn't a map.
    package var asMembers: [String: CBOR]? {
        guard case .map(let pairs) = self else { return nil }
        return Dictionary(pairs.compactMap { pair in pair.key.asText.map { ($0, pair.value) } }) { $1 }
    }

    /// The value as an unsigned integer below 2^62, which can be incremented without overflow; otherwise nil.
    package var asCounter: UInt64? { asUnsigned.flatMap { $0 < 1 << 62 ? $0 : nil } }

    /// The value as a port number from 1 to 65,535; otherwise nil.
    package var asPort: UInt16? { asUnsigned.flatMap { $0 > 0 ? UInt16(exactly: $0) : nil } }

    package var asWallTime: WallTime? {
        asUnsigned.flatMap { $0 <= WallTime.millisecondsMaximum ? WallTime(milliseconds: Int64($0)) : nil }
    }
}

extension CBORFields {
    /// Returns the elements of an array field that `parse` accepts, skipping the rest. Empty if the field is missing or has
    /// another type.
    package func arrayElementsSkippingInvalid<T>(_ key: UInt64, as parse: (CBOR) -> T?) -> [T] {
        self[key]?.asArray?.compactMap(parse) ?? []
    }

    /// Returns the entries of a map field that `parse` accepts, skipping the rest. Empty if the field is missing or has another type.
    package func mapEntriesSkippingInvalid<T>(_ key: UInt64, as parse: (CBOR) -> T?) -> [String: T] {
        self[key]?.asMembers?.compactMapValues(parse) ?? [:]
    }
}

// MARK: - Writing

extension CBOR {
    /// Encodes a signed 32-bit integer as the unsigned integer with the same bit pattern.
    package static func unsignedBitPattern(of value: Int32) -> CBOR {
        .unsigned(UInt64(UInt32(bitPattern: value)))
    }

    package static func texts(_ texts: [String]) -> CBOR { .array(texts.map { .text($0) }) }
    package static func byteStrings(_ strings: [[UInt8]]) -> CBOR { .array(strings.map { .bytes($0) }) }

    /// Encodes a dictionary as a map with text keys.
    @specialized(where T == String)
    package static func textKeyedMap<T>(_ members: [String: T], as item: (T) -> CBOR) -> CBOR {
        .map(members.map { Pair(.text($0), item($1)) })
    }
}

extension WallTime {
    /// The last moment of the year 9999: the latest time that a structure may state.
    package static let millisecondsMaximum: UInt64 = 253_402_300_799_999

    package var item: CBOR { .unsigned(UInt64(clamping: milliseconds)) }
}
