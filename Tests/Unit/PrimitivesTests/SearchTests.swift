import Primitives
import Testing

struct SearchTests {
    @Test("subsequence searches match the standard library's on all binary sequences of up to six elements")
    func asStandard() {
        let texts: [[Int]] = (1..<128).map { number in
            String(number, radix: 2).dropFirst().map { $0 == "1" ? 1 : 0 }
        }
        for text in texts {
            for part in texts where (1...3).contains(part.count) {
                #expect(text.range(ofFirst: part) == text.firstRange(of: part))
                #expect(text.ranges(ofEach: part) == text.ranges(of: part))
                #expect(text.includes(part) == (text.firstRange(of: part) != nil))
                #expect(text.dropping(prefix: part) == text.trimmingPrefix(part))
            }
        }
    }
}
