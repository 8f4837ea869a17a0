// Field-by-field access to CBOR structures: the common reader of maps and arrays, and the writer of maps.
//
// A field's key is a small number in a map, and its position in an array. An accessor throws `CBORError.unexpected` if the field
// is missing, has another type, or exceeds its limit. The error carries the given field name, or else the structure's.
//
//   required                      `try fields.text(2)`
//   optional, but must be valid   `if fields.has(2) { … try fields.text(2) }`
//   ignored if invalid            `fields[2]?.asText`, or `try? fields.port(2)`

/// The fields of a CBOR map or array. Unknown fields are ignored when reading. Those of a map are retained and survive re-encoding.
package struct CBORFields: Sendable {
    /// The fields, if the structure is a map.
    package private(set) var pairs: [CBOR.Pair] = []
    /// The fields, if the structure is an array.
    package private(set) var elements: [CBOR] = []
    private let structure: String

    /// Creates an empty map for writing.
    package init() { structure = "map" }

    /// Reads a map.
    package init(_ item: CBOR?, of structure: String) throws(CBORError) {
        guard case .map(let pairs)? = item else { throw .unexpected(field: structure) }
        self.pairs = pairs
        self.structure = structure
    }

    package init(
        array item: CBOR?, of structure: String = "array", atLeast minimum: Int = 0,
        atMost maximum: Int = .max
    ) throws(CBORError) {
        guard case .array(let elements)? = item, elements.count >= minimum, elements.count <= maximum else {
            throw .unexpected(field: structure)
        }
        self.elements = elements
        self.structure = structure
    }

    package init(array item: CBOR?, of structure: String = "array", count: Int) throws(CBORError) {
        try self.init(array: item, of: structure, atLeast: count, atMost: count)
    }

    /// Reads a message: an array that begins with the number of its kind. Field 0 follows the kind.
    package static func decodeMessage(
        _ item: CBOR?, of structure: String = "message"
    ) throws(CBORError) -> (kind: UInt64, fields: CBORFields) {
        var fields = try CBORFields(array: item, of: structure)
        let kind = try fields.unsigned(0)
        fields.elements.removeFirst()
        return (kind, fields)
    }

    /// Reads an encoded message of at most `maximum` bytes.
    package static func decodeMessage(
        _ bytes: [UInt8], of structure: String = "message", maximum: Int = .max
    ) throws(CBORError) -> (kind: UInt64, fields: CBORFields) {
        guard bytes.count <= maximum else { throw .unexpected(field: structure) }
        return try decodeMessage(CBOR(canonical: bytes), of: structure)
    }

    /// The fields as a CBOR map.
    package var item: CBOR { .map(pairs) }

    package var count: Int { pairs.count + elements.count }

    package subscript(key: UInt64) -> CBOR? {
        get {
            if key < UInt64(elements.count) { return elements[Int(key)] }
            return pairs.indices.first { pairs[$0].key.asUnsigned == key }.map { pairs[$0].value }
        }
        set {
            precondition(elements.isEmpty, "only a map is written by keys")
            if has(key) { pairs.removeAll { $0.key.asUnsigned == key } }
            if let newValue { pairs.append(CBOR.Pair(.unsigned(key), newValue)) }
        }
    }

    package func has(_ key: UInt64) -> Bool { self[key] != nil }

    /// Throws `CBORError.unexpected` unless the condition holds.
    package func require(_ condition: Bool, _ name: String? = nil) throws(CBORError) {
        guard condition else { throw invalidFieldError(name) }
    }

    package func invalidFieldError(_ name: String? = nil) -> CBORError {
        .unexpected(field: name ?? structure)
    }

    private func unwrapRequired<T>(_ value: T?, _ name: String?) throws(CBORError) -> T {
        guard let value else { throw invalidFieldError(name) }
        return value
    }
}

// MARK: - Numbers and flags

extension CBORFields {
    package func unsigned(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> UInt64 {
        try unwrapRequired(self[key]?.asUnsigned, name)
    }

    package func unsigned(_ key: UInt64, _ name: String? = nil, in range: ClosedRange<UInt64>)
        throws(CBORError) -> UInt64
    {
        let value = try unsigned(key, name)
        try require(range.contains(value), name)
        return value
    }

    package func unsigned(_ key: UInt64, _ name: String? = nil, below limit: UInt64) throws(CBORError)
        -> UInt64
    {
        let value = try unsigned(key, name)
        try require(value < limit, name)
        return value
    }

    /// Reads an unsigned integer that must fit in `T`. The function is specialized because the generic conversion is slow.
    @specialized(where T == UInt8)
    @specialized(where T == UInt16)
    @specialized(where T == UInt32)
    @specialized(where T == UInt64)
    package func integer<T: FixedWidthInteger>(
        _ key: UInt64, _ name: String? = nil, as type: T.Type = T.self
    ) throws(CBORError) -> T {
        try unwrapRequired(T(exactly: unsigned(key, name)), name)
    }

    /// Reads a signed integer that was encoded with `CBOR.unsignedBitPattern`.
    package func int32FromBitPattern(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> Int32 {
        Int32(bitPattern: try integer(key, name))
    }

    package func port(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> UInt16 {
        try unwrapRequired(self[key]?.asPort, name)
    }

    package func wallTime(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> WallTime {
        try unwrapRequired(self[key]?.asWallTime, name)
    }

    /// Reads a duration that is encoded in milliseconds, and must not exceed `maximum`.
    package func duration(
        _ key: UInt64, _ name: String? = nil, maximum: MonotonicTime.Duration
    ) throws(CBORError) -> MonotonicTime.Duration {
        .milliseconds(try unsigned(key, name, in: 0...maximum.milliseconds))
    }

    package func bool(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> Bool {
        try unwrapRequired(self[key]?.asBool, name)
    }

    /// Returns whether the field is the Boolean true. Returns false if it is missing or has another type.
    package func isTrue(_ key: UInt64) -> Bool { self[key]?.asBool == true }

    /// Reads an enum case from its integer raw value.
    package func enumCase<T: RawRepresentable>(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> T
    where T.RawValue: FixedWidthInteger {
        try unwrapRequired(T(rawValue: integer(key, name)), name)
    }
}

// MARK: - Text and byte strings

extension CBORFields {
    /// Reads a text string of at most `maximum` bytes.
    package func text(_ key: UInt64, _ name: String? = nil, maximum: Int = .max) throws(CBORError) -> String {
        guard case .text(let value)? = self[key], value.utf8.count <= maximum else {
            throw invalidFieldError(name)
        }
        return value
    }

    /// Reads a text string and converts it with `parse`, which rejects it by returning nil or throwing.
    package func text<T>(_ key: UInt64, _ name: String? = nil, as parse: (String) throws -> T?)
        throws(CBORError) -> T
    {
        try unwrapRequired(try? parse(text(key, name)), name)
    }

    /// Reads an enum case from its string raw value.
    package func enumCase<T: RawRepresentable<String>>(_ key: UInt64, _ name: String? = nil) throws(CBORError)
        -> T
    {
        try unwrapRequired(T(rawValue: text(key, name)), name)
    }

    /// Reads a byte string of at most `maximum` bytes, which must have exactly `count` bytes if `count` is given.
    package func bytes(
        _ key: UInt64, _ name: String? = nil, count: Int? = nil, maximum: Int = .max
    ) throws(CBORError) -> [UInt8] {
        guard case .bytes(let value)? = self[key], count == nil || value.count == count,
            value.count <= maximum
        else { throw invalidFieldError(name) }
        return value
    }

    /// Reads a byte string and converts it with `parse`, which rejects it by returning nil or throwing.
    package func bytes<T>(_ key: UInt64, _ name: String? = nil, as parse: ([UInt8]) throws -> T?)
        throws(CBORError) -> T
    {
        try unwrapRequired(try? parse(bytes(key, name)), name)
    }
}

// MARK: - Nested structures and lists

extension CBORFields {
    /// Returns a required field of any type, for decoding a nested structure.
    package func item(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> CBOR {
        try unwrapRequired(self[key], name)
    }

    /// Decodes a nested structure with `read`, or returns nil if the field is null or missing.
    package func optionalValue<T>(_ key: UInt64, as read: (CBOR) throws(CBORError) -> T) throws(CBORError)
        -> T?
    {
        guard let item = self[key], item != .null else { return nil }
        return try read(item)
    }

    package func array(_ key: UInt64, _ name: String? = nil, atMost maximum: Int = .max) throws(CBORError)
        -> [CBOR]
    {
        guard case .array(let items)? = self[key], items.count <= maximum else {
            throw invalidFieldError(name)
        }
        return items
    }

    /// Reads an array, or returns an empty array if the field is missing.
    package func optionalArray(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> [CBOR] {
        has(key) ? try array(key, name) : []
    }

    /// Reads an array and converts each element with `parse`. Throws if any element is rejected.
    package func list<T>(
        _ key: UInt64, _ name: String? = nil, atMost maximum: Int = .max, as parse: (CBOR) throws -> T?
    ) throws(CBORError) -> [T] {
        try array(key, name, atMost: maximum).map { (item) throws(CBORError) in
            try unwrapRequired(try? parse(item), name)
        }
    }

    package func texts(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> [String] {
        try list(key, name) { $0.asText }
    }

    package func texts<T>(
        _ key: UInt64, _ name: String? = nil, as parse: (String) throws -> T?
    ) throws(CBORError) -> [T] {
        try list(key, name) { try $0.asText.flatMap(parse) }
    }

    /// Reads an array of at most `count` byte strings, each of at most `maximum` bytes.
    package func byteStrings(
        _ key: UInt64, _ name: String? = nil, count: Int = .max, bytes maximum: Int = .max
    ) throws(CBORError) -> [[UInt8]] {
        try list(key, name, atMost: count) { $0.asBytes.flatMap { $0.count <= maximum ? $0 : nil } }
    }

    /// Reads a map with text keys, and converts each value with `parse`. Throws if any value is rejected.
    @specialized(where T == String)
    package func textKeyedMap<T>(
        _ key: UInt64, _ name: String? = nil, atMost maximum: Int = .max, as parse: (CBOR) -> T?
    ) throws(CBORError) -> [String: T] {
        guard case .map(let pairs)? = self[key], pairs.count <= maximum else { throw invalidFieldError(name) }
        var members: [String: T] = [:]
        for pair in pairs {
            let value: T = try unwrapRequired(parse(pair.value), name)
            members[try unwrapRequired(pair.key.asText, name)] = value
        }
        return members
    }
}
