// A collector's response to a request that it took in part: an `ExportTraceServiceResponse` of OTLP 1.

/// Spans that weren't taken, and why.
package struct PartialSuccess: Hashable, Sendable {
    package private(set) var rejected: UInt64 = 0
    package private(set) var message = ""

    /// Nil where the answer says nothing of the kind, or isn't Protocol Buffers.
    package init?(response bytes: [UInt8]) {
        var outer = Fields(bytes[...])
        var inner: ArraySlice<UInt8>?
        while let field = outer.next() {
            if field.number == 1, let content = field.content { inner = content }
        }
        guard outer.isWhole, let inner else { return nil }
        var fields = Fields(inner)
        while let field = fields.next() {
            if field.number == 1, let value = field.value { rejected = value }
            if field.number == 2, let content = field.content {
                message = String(decoding: content, as: UTF8.self)
            }
        }
        // An empty message means full success.
        guard fields.isWhole, rejected > 0 || !message.isEmpty else { return nil }
        // A negative number means nothing.
        if rejected > UInt64(Int64.max) { rejected = 0 }
    }
}

/// The fields of one message, one after the other.
private struct Fields {
    struct Field {
        var number: UInt64
        var value: UInt64?
        var content: ArraySlice<UInt8>?
    }

    private var rest: ArraySlice<UInt8>
    private var isBroken = false

    init(_ bytes: ArraySlice<UInt8>) { rest = bytes }

    /// Whether all of it could be read.
    var isWhole: Bool { !isBroken && rest.isEmpty }

    mutating func next() -> Field? {
        guard !rest.isEmpty, !isBroken else { return nil }
        guard let key = number(), let field = field(key) else {
            isBroken = true
            return nil
        }
        return field
    }

    private mutating func field(_ key: UInt64) -> Field? {
        switch key & 7 {
        case 0: return number().map { Field(number: key >> 3, value: $0) }
        case 1: return bytes(8).map { _ in Field(number: key >> 3) }
        case 2:
            guard let count = number(), count <= UInt64(rest.count) else { return nil }
            return bytes(Int(count)).map { Field(number: key >> 3, content: $0) }
        case 5: return bytes(4).map { _ in Field(number: key >> 3) }
        default: return nil
        }
    }

    private mutating func bytes(_ count: Int) -> ArraySlice<UInt8>? {
        guard count <= rest.count else { return nil }
        defer { rest = rest.dropFirst(count) }
        return rest.prefix(count)
    }

    /// A varint of ten bytes at most.
    private mutating func number() -> UInt64? {
        var value: UInt64 = 0
        for shift in stride(from: UInt64(0), to: 70, by: 7) {
            guard let byte = rest.popFirst() else { return nil }
            value |= UInt64(byte & 0x7F) << shift
            if byte < 0x80 { return value }
        }
        return nil
    }
}
