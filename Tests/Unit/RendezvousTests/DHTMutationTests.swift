import Primitives
import SeededInput
import Testing

@testable import Rendezvous

@Suite struct DHTMutationTests {
    private static let properties: [Mutations.Property] = [
        (
            "dht-message",
            { bytes in
                guard let message = DHTMessage(bytes) else { return }
                let endpoint = DHTEndpoint(compact: [192, 0, 2, 7, 0, 80])!
                _ = message.encoded(to: endpoint)
                var numbers = SeededNumbers(state: 1)
                var node = DHTNode(DHTKey(using: &numbers), serves: true, using: &numbers)
                _ = node.receive(bytes, from: endpoint, at: MonotonicTime(nanoseconds: 0), using: &numbers)
            }
        ),
        (
            "rendezvous-channel",
            { bytes in
                if let order = DHTProcessRequest(canonical: bytes) {
                    precondition(DHTProcessRequest(canonical: order.encoded()) == order)
                }
                if let report = DHTProcessReport(canonical: bytes) {
                    precondition(DHTProcessReport(canonical: report.encoded()) == report)
                }
            }
        ),
    ]

    @Test("no damage to a message ends the process that reads it", arguments: properties.map(\.name))
    func mutations(name: String) throws {
        var numbers = SeededNumbers(state: 3)
        let key = DHTKey(using: &numbers)
        let endpoint = DHTEndpoint(compact: [192, 0, 2, 7, 0, 80])!
        var answer = DHTMessage.Response(key)
        answer.nodes = [DHTContact(key, endpoint)]
        answer.peers = [endpoint]
        answer.token = [1]
        let contents: [DHTMessage.Content] = [
            .question(.announce(key, port: 7400, token: [1]), of: key, onlyAsks: true),
            .question(.peers(of: key), of: key, onlyAsks: false), .answer(answer), .refusal(code: 203),
        ]
        let seeds =
            name == "dht-message"
            ? contents.map { DHTMessage([1, 2], $0).encoded(to: endpoint) }
            : [
                DHTProcessRequest.search(key, port: 7400).encoded(),
                DHTProcessRequest.begin(at: [endpoint]).encoded(),
                DHTProcessReport.found([endpoint], under: key).encoded(),
                DHTProcessReport.ended(key, DHTNode.SearchOutcome(asked: 9)).encoded(),
                DHTProcessReport.knows([endpoint], count: 3).encoded(),
            ]
        try Mutations.check(name, of: Self.properties, from: seeds)
    }
}
