import Testing
import Workloads

@Suite struct DNSRelayTests {
    /// `_x._tcp.db.example` SRV, as its name server answers: a record, and another section that we leave out.
    static let question: [UInt8] =
        [2] + Array("_x".utf8) + [4] + Array("_tcp".utf8) + [2] + Array("db".utf8) + [7]
        + Array("example".utf8) + [0, 0, 33, 0, 1]
    // The target's name ends with a pointer at "example" in the question.
    static let record: [UInt8] =
        [0xC0, 12, 0, 33, 0, 1, 0, 0, 1, 44, 0, 12, 0, 0, 0, 0, 0x69, 0x89, 3] + Array("db1".utf8) + [
            0xC0, 23,
        ]
    static let response: [UInt8] =
        [9, 9, 0x85, 0x80, 0, 1, 0, 1, 0, 0, 0, 1] + question + record
        + [0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]

    static func asked(edns: Bool) throws -> DNSQuestion {
        var query: [UInt8] = [0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, edns ? 1 : 0] + question
        // Resolvers mix the case, and want it back.
        query[13] = UInt8(ascii: "_")
        query[14] = UInt8(ascii: "X")
        if edns { query += [0, 0, 41, 4, 0xD0, 0, 0, 0, 0, 0, 0] }
        return try DNSQuestion(reading: query)
    }

    @Test("the records come under the question's own id and spelling")
    func relays() throws {
        let question = try Self.asked(edns: false)
        let answer = try #require(question.relayedResponse(from: Self.response))
        #expect(Array(answer[0..<12]) == [0x12, 0x34, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0])
        #expect(Array(answer[12...]) == question.section + Self.record)
        let extended = try #require(try Self.asked(edns: true).relayedResponse(from: Self.response))
        #expect(extended.count == answer.count + 11 && extended[11] == 1)
    }

    @Test("a response to something else, a cut one and a damaged one are no answer, and trap nobody")
    func refuses() throws {
        let question = try Self.asked(edns: false)
        let end = 12 + Self.question.count + Self.record.count
        for length in 0..<end {
            #expect(question.relayedResponse(from: Array(Self.response.prefix(length))) == nil)
        }
        for index in Self.response.indices {
            for value in [UInt8(0), 1, 0x3F, 0x40, 0xC0, 0xFF] {
                var bytes = Self.response
                bytes[index] = value
                _ = question.relayedResponse(from: bytes)
            }
        }
        var other = Self.response
        other[12 + Self.question.count - 3] = 16
        #expect(question.relayedResponse(from: other) == nil)
    }
}
