import SeededInput
import Testing

@testable import ReplicatedState

#if arch(x86_64)
    /// Releases up to 0.3.0 computed with the processor's `Float80`, so that is the reference.
    @Suite("The portable long double")
    struct ExtendedDoubleTests {
        private static func reference(_ text: [UInt8]) -> Float80? {
            text.withUnsafeBytes { raw in
                guard let spelled = DecimalText.textIfPossiblyNumeric(raw), let value = Float80(spelled),
                    !value.isNaN
                else {
                    return nil
                }
                guard value.isInfinite || value == 0 else { return value }
                return DecimalText.spellsInfinityOrZero(raw, checksInfinity: value.isInfinite) ? value : nil
            }
        }

        private static func converted(_ number: ExtendedDouble) -> Float80 {
            Float80(
                sign: number.isNegative ? .minus : .plus, exponent: number.exponent,
                significand: Float80(number.significand))
        }

        private static let edges = [
            "0", "-0", "+1", ".5", "5.", ".", "", "e5", "1e", "1e+", "1E5", "1.2.3", "--1", "inf",
            "-Infinity", "infinit",
            "nan", "snan", "nan(1)", "0x", "0x.8", "0X1P-1", "0x1p", "0xep-16449", "0x1p-16445", "0x1p-16446",
            "0x1.8p-16446",
            "0x1.fffffffffffffffep16383", "0x1.ffffffffffffffffp16383", "1.18973149535723176502e4932",
            "1.2e4932",
            "3.6e-4951", "1.8e-4951", "1.9e-4951", "1e-99999999999999999999", "0e99999999999999999999",
            "18446744073709551617", "18446744073709551619",
            "18446744073709551617.000000000000000000000000000000000001",
            "10.50", "0.1", "1_0", "1f",
        ]

        private func sample(_ numbers: inout SeededNumbers) -> String {
            let radix = Int.random(in: 0..<4, using: &numbers) == 0 ? 16 : 10
            let count = Int.random(in: 1...[3, 22, 22, 70].randomElement(using: &numbers)!, using: &numbers)
            // Runs of extreme digits lead to ties and carries.
            let choices =
                Bool.random(using: &numbers) ? Array(0..<radix) : [0, 0, 0, radix / 2, radix - 1, radix - 1]
            var digits = (0..<count).map { _ in String(choices.randomElement(using: &numbers)!, radix: radix)
            }
            digits.insert(".", at: .random(in: 0...count, using: &numbers))
            let reach = [0, 0, 30, 80, radix == 16 ? 16_500 : 4_970].randomElement(using: &numbers)!
            let power =
                reach > 100
                ? Int.random(in: reach - 200...reach, using: &numbers)
                : .random(in: 0...reach, using: &numbers)
            return (Bool.random(using: &numbers) ? "-" : "") + (radix == 16 ? "0x" : "") + digits.joined()
                + (radix == 16 ? "p" : "e") + (Bool.random(using: &numbers) ? "-" : "") + String(power)
        }

        @Test("texts, sums and products have the processor's bits")
        func arithmetic() {
            var numbers = SeededNumbers(state: 80)
            var (total, expectedTotal) = (ExtendedDouble.zero, Float80(0))
            var (former, expectedFormer) = (ExtendedDouble.zero, Float80(0))
            for text in Self.edges + (0..<Mutations.rounds).map({ _ in sample(&numbers) }) {
                let (number, expected) = (ExtendedDouble(ByteString(text)), Self.reference(Array(text.utf8)))
                #expect(number.map(Self.converted) == expected, "\(text)")
                guard let number, let expected else { continue }
                #expect(
                    number.multipliedAsDouble(by: 1_000) == Double(expected * 1_000)
                        || abs(expected) < 1e-300,
                    "\(text)")
                let sum = number + former
                #expect(sum.isFinite == (expected + expectedFormer).isFinite, "\(text)")
                if sum.isFinite { #expect(Self.converted(sum) == expected + expectedFormer, "\(text)") }
                (former, expectedFormer) = (number, expected)
                guard abs(expected) < 1e22 else { continue }
                (total, expectedTotal) = (total + number, expectedTotal + expected)
                #expect(Self.converted(total) == expectedTotal, "after \(text)")
                // A sum with nearly its own negative loses most of its bits.
                let near = ExtendedDouble(exactly: -Double(expected))
                #expect(Self.converted(number + near) == expected - Float80(Double(expected)), "\(text)")
            }
        }

        @Test("a damaged text is read as the processor's library reads it")
        func mutations() throws {
            let property: Mutations.Property = (
                "long double",
                { bytes in
                    precondition(
                        ExtendedDouble(ByteString(bytes)).map(Self.converted) == Self.reference(bytes),
                        String(decoding: bytes, as: UTF8.self))
                }
            )
            try Mutations.check("long double", of: [property], from: Self.edges.map { Array($0.utf8) })
        }
    }
#endif
