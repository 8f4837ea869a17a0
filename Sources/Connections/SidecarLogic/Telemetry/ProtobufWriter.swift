/// Writes messages in the Protocol Buffers wire format (protobuf.dev, "Encoding"). Only the field types that spans need are supported.
package struct ProtobufWriter: Sendable {
    package private(set) var bytes: [UInt8] = []

    package init() {}

    private enum WireType: UInt64 {
        case varint = 0
        case fixed64 = 1
        case lengthDelimited = 2
    }

    package mutating func writeField(_ number: UInt64, varint value: UInt64) {
        writeTag(number, .varint)
        writeVarint(value)
    }

    package mutating func writeField(_ number: UInt64, fixed64 value: UInt64) {
        writeTag(number, .fixed64)
        for shift in stride(from: 0, to: 64, by: 8) {
            bytes.append(UInt8(truncatingIfNeeded: value >> UInt64(shift)))
        }
    }

    package mutating func writeField(_ number: UInt64, bytes value: [UInt8]) {
        writeTag(number, .lengthDelimited)
        writeVarint(UInt64(value.count))
        bytes += value
    }

    package mutating func writeField(_ number: UInt64, text: String) {
        writeField(number, bytes: Array(text.utf8))
    }

    package mutating func writeField(_ number: UInt64, message body: (inout ProtobufWriter) -> Void) {
        var message = ProtobufWriter()
        body(&message)
        writeField(number, bytes: message.bytes)
    }

    private mutating func writeTag(_ number: UInt64, _ type: WireType) {
        writeVarint(number << 3 | type.rawValue)
    }

    private mutating func writeVarint(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            bytes.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        bytes.append(UInt8(rest))
    }
}
