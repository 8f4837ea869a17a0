import Primitives
import SeededInput
import Testing

@testable import Rendezvous

@Suite("DHT messages")
struct DHTMessageTests {
    private let here = DHTEndpoint(compact: [192, 0, 2, 7, 0x1C, 0xE8])!
    private static func key(_ text: String) -> DHTKey { DHTKey(Array(text.utf8))! }
    private let one = key("abcdefghij0123456789")
    private let two = key("mnopqrstuvwxyz123456")

    /// As BEP-5 spells them.
    @Test(
        "DHT queries are encoded and decoded as the specification shows",
        arguments: [
            (DHTMessage.Query.ping, "d1:ad2:id20:abcdefghij0123456789e1:q4:ping1:t2:aa1:y1:qe"),
            (
                .nodes(near: key("mnopqrstuvwxyz123456")),
                "d1:ad2:id20:abcdefghij01234567896:target20:mnopqrstuvwxyz123456e1:q9:find_node1:t2:aa1:y1:qe"
            ),
            (
                .peers(of: key("mnopqrstuvwxyz123456")),
                "d1:ad2:id20:abcdefghij01234567899:info_hash20:mnopqrstuvwxyz123456e1:q9:get_peers1:t2:aa1:y1:qe"
            ),
        ])
    func questions(question: DHTMessage.Query, text: String) {
        let message = DHTMessage(Array("aa".utf8), .question(question, of: one, onlyAsks: false))
        #expect(String(decoding: message.encoded(to: here), as: UTF8.self) == text)
        #expect(DHTMessage(Array(text.utf8)) == message)
    }

    @Test("an answer comes back as it was, in both families")
    func answers() throws {
        let six = try #require(DHTEndpoint(compact: [0x20, 1, 0xD, 0xB8] + [UInt8](repeating: 1, count: 14)))
        for endpoint in [here, six] {
            var answer = DHTMessage.Response(one)
            answer.nodes = [DHTContact(two, endpoint)]
            answer.peers = [endpoint]
            answer.token = [1, 2]
            let message = DHTMessage([7], .answer(answer))
            #expect(DHTMessage(message.encoded(to: endpoint)) == message)
        }
    }

    @Test(
        "a malformed DHT message is rejected",
        arguments: [
            "", "i1e", "d1:t2:aa1:y1:qe", "d1:t2:aa1:y1:xe", "d1:t2:aa1:y1:re",
            "l" + String(repeating: "l", count: 9_000),
            "99999999999999999999:", "-1:", "d1:ad2:id3:abce1:q4:ping1:t2:aa1:y1:qe",
        ])
    func nothing(text: String) { #expect(DHTMessage(Array(text.utf8)) == nil) }

    @Test("a key is bound to its address as BEP-42 has it")
    func bound() throws {
        var numbers = SeededNumbers(state: 1)
        for (address, chance, prefix): ([UInt8], UInt8, [UInt8]) in [
            ([124, 31, 75, 21], 1, [0x5F, 0xBF, 0xBF]), ([21, 75, 31, 124], 86, [0x5A, 0x3C, 0xE9]),
            ([65, 23, 51, 170], 22, [0xA5, 0xD4, 0x32]),
        ] {
            let endpoint = try #require(DHTEndpoint(compact: address + [0, 80]))
            let bytes = prefix + [UInt8](repeating: 9, count: 16) + [chance]
            #expect(try #require(DHTKey(bytes)).isDerivedFromAddress(of: endpoint))
            #expect(
                !(try #require(DHTKey([bytes[0] ^ 1] + bytes.dropFirst())).isDerivedFromAddress(of: endpoint))
            )
            #expect(DHTKey(at: endpoint, using: &numbers).isDerivedFromAddress(of: endpoint))
        }
    }

    @Test("a node outside names nobody on this host's own networks")
    func named() throws {
        func place(_ bytes: UInt8...) throws -> DHTEndpoint {
            try #require(DHTEndpoint(compact: bytes + [0, 80]))
        }
        let outside = try place(8, 8, 8, 8)
        let near = try place(192, 168, 1, 2)
        let own = try place(127, 0, 0, 1)
        #expect(
            outside.isSafeReferral(to: outside) && !outside.isSafeReferral(to: near)
                && !outside.isSafeReferral(to: own))
        #expect(
            near.isSafeReferral(to: outside) && near.isSafeReferral(to: near) && !near.isSafeReferral(to: own)
        )
        #expect(
            own.isSafeReferral(to: outside) && own.isSafeReferral(to: near) && own.isSafeReferral(to: own))
        #expect(
            !own.isSafeReferral(to: try place(224, 0, 0, 1)) && !own.isSafeReferral(to: own.with(port: 0)))
    }
}
