// Structures in CBOR, field by field: the one reader of maps and arrays, and the writer of maps.
//
// A field's key is a small number in a map, and its position in an array. A reader throws `CBORError.unexpected` where the
// field is missing, of another type, or past its limit. The error carries the given name, or else the structure's.
//
//   required                      `try fields.text(2)`
//   optional, but never wrong     `if fields.has(2) { … try fields.text(2) }`
//   ignored unless understood     `fields[2]?.asText`, or `try? fields.port(2)`

/// Fields that the reader doesn't know are ignored. A map keeps them, so they survive being written again.
package struct CBORFields: Sendable {
    /// The fields of a map.
    package private(set) var pairs: [CBOR.Pair] = []
    /// The fields of an array.
    package private(set) var elements: [CBOR] = []
    private let structure: String

    /// An empty map, to be written.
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
    package static func message(
        _ item: CBOR?, of structure: String = "message"
    ) throws(CBORError) -> (kind: UInt64, fields: CBORFields) {
        var fields = try CBORFields(array: item, of: structure)
        let kind = try fields.unsigned(0)
        fields.elements.removeFirst()
        return (kind, fields)
    }

    /// Reads an encoded message of at most `maximum` bytes.
    package static func message(
        _ bytes: [UInt8], of structure: String = "message", maximum: Int = .max
    ) throws(CBORError) -> (kind: UInt64, fields: CBORFields) {
        guard bytes.count <= maximum else { throw .unexpected(field: structure) }
        return try message(CBOR(canonical: bytes), of: structure)
    }

    /// The map that was written.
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

    /// Refuses the structure unless the condition holds.
    package func require(_ condition: Bool, _ name: String? = nil) throws(CBORError) {
        guard condition else { throw refusal(name) }
    }

    package func refusal(_ name: String? = nil) -> CBORError { .unexpected(field: name ?? structure) }

    private func required<T>(_ value: T?, _ name: String?) throws(CBORError) -> T {
        guard let value else { throw refusal(name) }
        return value
    }
}

// MARK: - Numbers and flags

extension CBORFields {
    package func unsigned(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> UInt64 {
        try required(self[key]?.asUnsigned, name)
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

    /// An unsigned number that must fit the type asked for. Unspecialized, the conversion is slow.
    @specialized(where T == UInt8)
    @specialized(where T == UInt16)
    @specialized(where T == UInt32)
    @specialized(where T == UInt64)
    package func integer<T: FixedWidthInteger>(
        _ key: UInt64, _ name: String? = nil, as type: T.Type = T.self
    ) throws(CBORError) -> T {
        try required(T(exactly: unsigned(key, name)), name)
    }

    /// A signed number that was written by `CBOR.bitPattern`.
    package func bitPattern(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> Int32 {
        Int32(bitPattern: try integer(key, name))
    }

    package func port(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> UInt16 {
        try required(self[key]?.asPort, name)
    }

    package func wallTime(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> WallTime {
        try required(self[key]?.asWallTime, name)
    }

    /// A duration in milliseconds.
    package func duration(
        _ key: UInt64, _ name: String? = nil, maximum: MonotonicTime.Duration
    ) throws(CBORError) -> MonotonicTime.Duration {
        .milliseconds(try unsigned(key, name, in: 0...maximum.milliseconds))
    }

    package func bool(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> Bool {
        try required(self[key]?.asBool, name)
    }

    /// False also where the field is missing or of another type.
    package func isTrue(_ key: UInt64) -> Bool { self[key]?.asBool == true }

    /// A case of an enumeration, by its number.
    package func choice<T: RawRepresentable>(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> T
    where T.RawValue: FixedWidthInteger {
        try required(T(rawValue: integer(key, name)), name)
    }
}

// MARK: - Texts and bytes

extension CBORFields {
    /// A text of at most `maximum` bytes.
    package func text(_ key: UInt64, _ name: String? = nil, maximum: Int = .max) throws(CBORError) -> String {
        guard case .text(let value)? = self[key], value.utf8.count <= maximum else { throw refusal(name) }
        return value
    }

    /// A value that is spelled as a text. `parse` refuses by nil or by any error.
    package func text<T>(_ key: UInt64, _ name: String? = nil, as parse: (String) throws -> T?)
        throws(CBORError) -> T
    {
        try required(try? parse(text(key, name)), name)
    }

    /// A case of an enumeration, by its text.
    package func choice<T: RawRepresentable<String>>(_ key: UInt64, _ name: String? = nil) throws(CBORError)
        -> T
    {
        try required(T(rawValue: text(key, name)), name)
    }

    /// A byte string, of exactly `count` bytes where given.
    package func bytes(
        _ key: UInt64, _ name: String? = nil, count: Int? = nil, maximum: Int = .max
    ) throws(CBORError) -> [UInt8] {
        guard case .bytes(let value)? = self[key], count == nil || value.count == count,
            value.count <= maximum
        else { throw refusal(name) }
        return value
    }

    /// A value that is encoded as a byte string. `parse` refuses by nil or by any error.
    package func bytes<T>(_ key: UInt64, _ name: String? = nil, as parse: ([UInt8]) throws -> T?)
        throws(CBORError) -> T
    {
        try required(try? parse(bytes(key, name)), name)
    }
}

// MARK: - Nested structures and lists

extension CBORFields {
    /// A field of any type, for the reader of a nested structure.
    package func item(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> CBOR {
        try required(self[key], name)
    }

    /// A nested structure; nil where the field is null or missing.
    package func unlessNull<T>(_ key: UInt64, as read: (CBOR) throws(CBORError) -> T) throws(CBORError) -> T?
    {
        guard let item = self[key], item != .null else { return nil }
        return try read(item)
    }

    package func array(_ key: UInt64, _ name: String? = nil, atMost maximum: Int = .max) throws(CBORError)
        -> [CBOR]
    {
        guard case .array(let items)? = self[key], items.count <= maximum else { throw refusal(name) }
        return items
    }

    /// Empty where the field is missing.
    package func optionalArray(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> [CBOR] {
        has(key) ? try array(key, name) : []
    }

    /// An array of which `parse` understands every element.
    package func list<T>(
        _ key: UInt64, _ name: String? = nil, atMost maximum: Int = .max, as parse: (CBOR) throws -> T?
    ) throws(CBORError) -> [T] {
        try array(key, name, atMost: maximum).map { (item) throws(CBORError) in
            try required(try? parse(item), name)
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

    /// At most `count` byte strings, of at most `maximum` bytes each.
    package func byteStrings(
        _ key: UInt64, _ name: String? = nil, count: Int = .max, bytes maximum: Int = .max
    ) throws(CBORError) -> [[UInt8]] {
        try list(key, name, atMost: count) { $0.asBytes.flatMap { $0.count <= maximum ? $0 : nil } }
    }

    /// A map whose keys are texts, and of which `parse` understands every value.
    @specialized(where T == String)
    package func members<T>(
        _ key: UInt64, _ name: String? = nil, atMost maximum: Int = .max, as parse: (CBOR) -> T?
    ) throws(CBORError) -> [String: T] {
        guard case .map(let pairs)? = self[key], pairs.count <= maximum else { throw refusal(name) }
        var members: [String: T] = [:]
        for pair in pairs {
            let value: T = try required(parse(pair.value), name)
            members[try required(pair.key.asText, name)] = value
        }
        return members
    }
}
