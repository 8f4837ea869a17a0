import Primitives
import SeededInput
import Testing

@Suite struct LengthPrefixTests {
    @Test("a frame begins with its length in four bytes, the highest first")
    func bytes() {
        #expect(LengthPrefix.frame([]) == [0, 0, 0, 0])
        #expect(LengthPrefix.frame([UInt8](repeating: 7, count: 0x01_0203)).prefix(5) == [0, 1, 2, 3, 7])
    }

    @Test("frames are the same however the stream is cut")
    func cuts() throws {
        let bodies: [[UInt8]] = [[1, 2, 3], [], [4]]
        let stream = bodies.flatMap(LengthPrefix.frame)
        for cut in 0...stream.count {
            var pending: [UInt8] = []
            var taken: [[UInt8]] = []
            for piece in [stream[..<cut], stream[cut...]] {
                pending += piece
                while let body = try LengthPrefix.takeFrame(from: &pending, atMost: 3) { taken.append(body) }
            }
            #expect(taken == bodies && pending.isEmpty)
        }
    }

    @Test("a length past the limit is refused before its body arrives")
    func limit() throws {
        #expect(try LengthPrefix.bodyLength(in: [0, 0, 0, 9], atMost: 9) == 9)
        for prefix: [UInt8] in [[0, 0, 0, 10], [255, 255, 255, 255]] {
            #expect(throws: LengthPrefix.TooLong.self) { try LengthPrefix.bodyLength(in: prefix, atMost: 9) }
        }
    }
}

@Suite struct LengthPrefixMutationTests {
    private static let property: Mutations.Property = (
        "length-prefix",
        { bytes in
            var rest = bytes
            var taken: [UInt8] = []
            while let body = try? LengthPrefix.takeFrame(from: &rest, atMost: 8) {
                precondition(body.count <= 8)
                taken += LengthPrefix.frame(body)
            }
            precondition(taken + rest == bytes)
        }
    )

    @Test("no damage to a stream makes its reader lose or invent a byte")
    func mutations() throws {
        try Mutations.check(
            "length-prefix", of: [Self.property], from: [[[1, 2, 3], [], [4]].flatMap(LengthPrefix.frame)])
    }
}
