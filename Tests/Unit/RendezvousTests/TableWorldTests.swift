import Primitives
import SeededInput
import Testing

@testable import Rendezvous

@Suite("Host discovery through the DHT")
struct TableWorldTests {
    /// Three hosts that know six nodes each; the last one looks after the others have announced themselves.
    private func meet(_ world: inout TableWorld) -> (found: [Set<DHTEndpoint>], endpoints: Set<DHTEndpoint>) {
        let key = DHTKey(using: &world.numbers)
        let hosts = (0..<3).map { _ in world.add(serves: false) }
        for (turn, host) in hosts.enumerated() {
            let entries = (0..<6).map { world.members[turn + 5 * $0].endpoint }
            world.act(host) { node, now, numbers in
                node.setBootstrapNodes(at: entries)
                return node.startSearch(key, announcing: 7400, at: now, using: &numbers)
            }
        }
        world.run(for: .seconds(60))
        for host in hosts { world.act(host) { $0.startSearch(key, announcing: 7400, at: $1, using: &$2) } }
        world.run(for: .seconds(60))
        let endpoints = Set(hosts.map { world.members[$0].endpoint.with(port: 7400) })
        return (hosts.map { world.found[$0]?[key] ?? [] }, endpoints)
    }

    @Test("hosts find each other among 300 nodes, with fewer than 120 datagrams each")
    func finds() throws {
        var world = TableWorld(seed: 1)
        world.grow(to: 300)
        let (found, endpoints) = meet(&world)
        #expect(found.allSatisfy { $0 == endpoints })
        for host in 300..<303 {
            let ended = try #require(world.ended[host])
            #expect(ended.count == 2)
            #expect(ended.allSatisfy { $0.outcome.kept >= 8 && $0.outcome.answered >= 8 })
            #expect(world.sent[host]! < 120, "\(world.sent[host]!)")
        }
    }

    @Test(
        "hosts find each other despite 10% packet loss and silent or lying nodes",
        arguments: 1...4)
    func unfriendly(seed: UInt64) {
        var world = TableWorld(seed: seed)
        world.loss = 100
        world.grow(to: 240, [.honest, .honest, .honest, .silent, .honest, .liar])
        let (found, endpoints) = meet(&world)
        for found in found { #expect(endpoints.subtracting(found).count == 0) }
    }

    @Test("a read-only node answers no query, and enters no routing table")
    func onlyAsks() {
        var world = TableWorld(seed: 7)
        world.grow(to: 40)
        _ = meet(&world)
        let asker = world.members[40]
        let node = world.members[0]
        #expect(!world.members.prefix(40).contains { $0.node.knownEndpoints.contains(asker.endpoint) })
        let question = DHTMessage([1], .question(.ping, of: node.node.key, onlyAsks: false))
        let before = world.sent[40]
        world.send(question.encoded(to: asker.endpoint), from: node.endpoint, to: asker.endpoint)
        world.run(for: .seconds(1))
        #expect(world.sent[40] == before)
    }
}
