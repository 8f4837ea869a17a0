// Single CBOR items as Swift values, and the reverse. `CBORFields` reads whole structures by these.

// MARK: - Reading: nil for an item of another type

extension CBOR {
    package var asUnsigned: UInt64? { if case .unsigned(let number) = self { number } else { nil } }
    package var asBool: Bool? { if case .bool(let flag) = self { flag } else { nil } }
    package var asText: String? { if case .text(let text) = self { text } else { nil } }
    package var asBytes: [UInt8]? { if case .bytes(let bytes) = self { bytes } else { nil } }
    package var asArray: [CBOR]? { if case .array(let items) = self { items } else { nil } }

    /// The members of a map, without those whose keys aren't texts.
    package var asMembers: [String: CBOR]? {
        guard case .map(let pairs) = self else { return nil }
        return Dictionary(pairs.compactMap { pair in pair.key.asText.map { ($0, pair.value) } }) { $1 }
    }

    /// A number below 2^62, which can be counted up without overflow.
    package var asCounter: UInt64? { asUnsigned.flatMap { $0 < 1 << 62 ? $0 : nil } }

    /// A port number, 1 to 65,535.
    package var asPort: UInt16? { asUnsigned.flatMap { $0 > 0 ? UInt16(exactly: $0) : nil } }

    package var asWallTime: WallTime? {
        asUnsigned.flatMap { $0 <= WallTime.millisecondsMaximum ? WallTime(milliseconds: Int64($0)) : nil }
    }
}

extension CBORFields {
    /// The elements of an array that `parse` understands. Empty where the field is missing or of another type.
    package func understood<T>(_ key: UInt64, as parse: (CBOR) -> T?) -> [T] {
        self[key]?.asArray?.compactMap(parse) ?? []
    }

    /// The members of a map that `parse` understands. Empty where the field is missing or of another type.
    package func understoodMembers<T>(_ key: UInt64, as parse: (CBOR) -> T?) -> [String: T] {
        self[key]?.asMembers?.compactMapValues(parse) ?? [:]
    }
}

// MARK: - Writing

extension CBOR {
    /// A signed number by its 32 bits.
    package static func bitPattern(_ value: Int32) -> CBOR { .unsigned(UInt64(UInt32(bitPattern: value))) }

    package static func texts(_ texts: [String]) -> CBOR { .array(texts.map { .text($0) }) }
    package static func byteStrings(_ strings: [[UInt8]]) -> CBOR { .array(strings.map { .bytes($0) }) }

    /// A map whose keys are texts.
    @specialized(where T == String)
    package static func members<T>(_ members: [String: T], as item: (T) -> CBOR) -> CBOR {
        .map(members.map { Pair(.text($0), item($1)) })
    }
}

extension WallTime {
    /// The last moment of the year 9999: the latest time that a structure may state.
    package static let millisecondsMaximum: UInt64 = 253_402_300_799_999

    package var item: CBOR { .unsigned(UInt64(clamping: milliseconds)) }
}
