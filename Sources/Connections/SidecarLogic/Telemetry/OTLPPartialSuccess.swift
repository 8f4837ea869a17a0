// Parses a collector's response to a partly accepted request: an `ExportTraceServiceResponse` of OTLP 1.

/// The number of spans that the collector rejected, and its explanation.
package struct OTLPPartialSuccess: Hashable, Sendable {
    package private(set) var rejected: UInt64 = 0
    package private(set) var message = ""

    /// Parses a response. Returns nil if the response reports no partial success or isn't valid Protocol Buffers.
    package init?(response bytes: [UInt8]) {
        var outer = ProtobufFieldReader(bytes[...])
        var inner: ArraySlice<UInt8>?
        while let field = outer.next() {
            if field.number == 1, let content = field.content { inner = content }
        }
        guard outer.isFullyParsed, let inner else { return nil }
        var fields = ProtobufFieldReader(inner)
        while let field = fields.next() {
            if field.number == 1, let value = field.value { rejected = value }
            if field.number == 2, let content = field.content {
                message = String(decoding: content, as: UTF8.self)
            }
        }
        // No rejected spans and an empty message mean that the request fully succeeded.
        guard fields.isFullyParsed, rejected > 0 || !message.isEmpty else { return nil }
        // The count is a signed 64-bit field. Ignore a negative value, which is meaningless.
        if rejected > UInt64(Int64.max) { rejected = 0 }
    }
}

/// Reads the fields of one Protocol Buffers message in order.
private struct ProtobufFieldReader {
    struct Field {
        var number: UInt64
        var value: UInt64?
        var content: ArraySlice<UInt8>?
    }

    private var rest: ArraySlice<UInt8>
    private var isBroken = false

    init(_ bytes: ArraySlice<UInt8>) { rest = bytes }

    /// Whether the entire message was read without an error.
    var isFullyParsed: Bool { !isBroken && rest.isEmpty }

    mutating func next() -> Field? {
        guard !rest.isEmpty, !isBroken else { return nil }
        guard let key = readVarint(), let field = readField(key) else {
            isBroken = true
            return nil
        }
        return field
    }

    private mutating func readField(_ key: UInt64) -> Field? {
        switch key & 7 {
        case 0: return readVarint().map { Field(number: key >> 3, value: $0) }
        case 1: return readBytes(8).map { _ in Field(number: key >> 3) }
        case 2:
            guard let count = readVarint(), count <= UInt64(rest.count) else { return nil }
            return readBytes(Int(count)).map { Field(number: key >> 3, content: $0) }
        case 5: return readBytes(4).map { _ in Field(number: key >> 3) }
        default: return nil
        }
    }

    private mutating func readBytes(_ count: Int) -> ArraySlice<UInt8>? {
        guard count <= rest.count else { return nil }
        defer { rest = rest.dropFirst(count) }
        return rest.prefix(count)
    }

    /// Reads a varint of at most ten bytes. Returns nil if it is truncated or longer.
    private mutating func readVarint() -> UInt64? {
        var value: UInt64 = 0
        for shift in stride(from: UInt64(0), to: 70, by: 7) {
            guard let byte = rest.popFirst() else { return nil }
            value |= UInt64(byte & 0x7F) << shift
            if byte < 0x80 { return value }
        }
        return nil
    }
}
