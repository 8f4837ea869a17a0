/// Base64 encoding and decoding, as in RFC 4648, section 4.
package enum Base64 {
    private static let digits = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/".utf8)

    package static func encode(_ bytes: [UInt8]) -> String {
        var text: [UInt8] = []
        for start in stride(from: 0, to: bytes.count, by: 3) {
            let part = bytes[start..<min(start + 3, bytes.count)]
            let bits = part.reduce(0) { $0 << 8 | Int($1) } << (8 * (3 - part.count))
            for index in 0..<4 {
                text.append(index <= part.count ? digits[bits >> (18 - 6 * index) & 63] : UInt8(ascii: "="))
            }
        }
        return String(decoding: text, as: UTF8.self)
    }

    /// Decodes Base64 text, ignoring white space. Returns nil if the text is invalid.
    package static func decode(_ text: String) -> [UInt8]? {
        var bytes: [UInt8] = []
        var held: UInt32 = 0
        var count = 0
        var isOver = false
        for byte in text.utf8 where !" \n\r\t".utf8.contains(byte) {
            if byte == UInt8(ascii: "=") {
                isOver = true
                continue
            }
            guard !isOver, let number = digits.firstIndex(of: byte) else { return nil }
            held = held << 6 | UInt32(number)
            count += 1
            guard count == 4 else { continue }
            bytes += [UInt8(held >> 16 & 0xFF), UInt8(held >> 8 & 0xFF), UInt8(held & 0xFF)]
            held = 0
            count = 0
        }
        switch count {
        case 0: break
        case 2: bytes.append(UInt8(held >> 4 & 0xFF))
        case 3: bytes += [UInt8(held >> 10 & 0xFF), UInt8(held >> 2 & 0xFF)]
        default: return nil
        }
        return bytes
    }
}
