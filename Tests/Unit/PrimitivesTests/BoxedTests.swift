import Primitives
import Testing

struct BoxedTests {
    private struct Holder: Hashable { @Boxed var numbers: [Int] }

    @Test("a copy of a boxed value is changed alone, and compared by its content")
    func valueSemantics() {
        let original = Holder(numbers: [1])
        var copy = original
        copy.numbers.append(2)
        #expect(original.numbers == [1] && copy.numbers == [1, 2] && copy != original)
        copy.numbers = [1]
        #expect(Set([copy, original]).count == 1)
    }
}
