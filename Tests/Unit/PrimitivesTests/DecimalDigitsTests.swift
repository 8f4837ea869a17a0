import Primitives
import Testing

struct DecimalDigitsTests {
    @Test("digits are those of the standard library, on both sides of each power of ten")
    func digits() {
        let powers = sequence(first: UInt64(1)) { $0 <= .max / 10 ? $0 * 10 : nil }
        for number in powers.flatMap({ [$0 - 1, $0] }) + [.max] {
            var bytes: [UInt8] = []
            number.appendDigits(to: &bytes)
            #expect(bytes == Array(String(number).utf8))
        }
    }

    @Test("a width adds zeros, and cuts nothing")
    func width() {
        var bytes: [UInt8] = []
        for number: UInt64 in [7, 12_345] { number.appendDigits(to: &bytes, width: 3) }
        #expect(bytes == Array("00712345".utf8))
    }
}
