import SeededInput
import Testing

@testable import ReplicatedState

@Suite("Strings of bytes")
struct ByteStringTests {
    /// Around the lengths at which the form changes.
    private static let lengths = Array(0...17) + [254, 255, 256, 257, 5_000]

    @Test(
        "a byte string keeps its bytes in every representation, and equal strings hash alike",
        arguments: lengths)
    func forms(length: Int) {
        var numbers = SeededNumbers(state: UInt64(length))
        let bytes = numbers.bytes(length)
        let whole = ByteString(bytes)
        var edited = ByteString.empty
        for byte in bytes { edited.bytes.append(byte) }
        let hash = SeededHash(k0: 1, k1: 2)
        for string in [whole, edited, bytes.withUnsafeBytes { ByteString($0) }] {
            #expect(string.bytes == bytes && string.count == length && string.first == bytes.first)
            #expect((0..<length).map { string[$0] } == bytes)
            #expect(string == whole && string.hashValue == whole.hashValue && hash(string) == hash(whole))
        }
        var copy = whole
        copy.bytes.append(0)
        #expect(whole.bytes == bytes && copy != whole && whole < copy)
    }

    @Test("byte strings compare lexicographically")
    func order() {
        var numbers = SeededNumbers(state: 1)
        let arrays: [[UInt8]] = (0..<200).map { _ in
            let length = ByteStringTests.lengths[numbers.below(ByteStringTests.lengths.count - 1)]
            return (0..<length).map { _ in numbers.below(8) == 0 ? 255 : 0 }
        }
        for (one, other) in zip(arrays, arrays.dropFirst()) {
            #expect((ByteString(one) < ByteString(other)) == one.lexicographicallyPrecedes(other))
            #expect((ByteString(one) == ByteString(other)) == (one == other))
        }
    }

    @Test("a key takes five words in the keyspace and five in the store, as `Footprint` assumes")
    func layouts() {
        #expect(MemoryLayout<ByteString>.stride == 8)
        #expect(MemoryLayout<HashTable<Keyspace.Item>.Entry>.stride == 40)
        #expect(MemoryLayout<HashTable<CRDTKeyEntry>.Entry>.stride == 40)
    }
}
