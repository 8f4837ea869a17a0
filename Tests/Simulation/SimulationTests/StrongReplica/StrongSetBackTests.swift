import Primitives
import Testing

@testable import ReplicatedState
@testable import Simulator

@Suite("A strong replica whose disk was set back")
struct StrongSetBackTests {
    private let world = StrongWorldTests().calm()

    private func ask(_ index: Int, _ words: String...) -> String {
        guard let client = world.replicas[index].connect(at: world.now) else { return "no connection" }
        world.touch(index) { $0.send([words], from: client, at: $1) }
        for _ in 0..<200 where world.replicas[index].replies[client] == nil {
            world.run(until: world.after(10))
        }
        return String(decoding: world.replicas[index].replies[client] ?? [], as: UTF8.self)
    }

    /// - Returns: the disk as it was when the replica was switched off.
    @discardableResult
    private func restart(_ index: Int, from image: SimulatedDisk? = nil) -> SimulatedDisk {
        let replica = world.replicas[index]
        world.perform(.crash(index, effects: 0, power: nil, down: 100))
        let disk = replica.disk
        replica.disk = image ?? disk
        // As the sidecar does.
        replica.settings.core.leastIncarnation = UInt64(replica.clock.now(at: world.now).wall.milliseconds)
        world.run(until: world.after(1_000))
        return disk
    }

    @Test(
        "a follower whose disk was reverted catches up under the same leader, and serves its clients' writes",
        arguments: [3, 60])
    func catchesUp(writes: Int) throws {
        let leader = try #require(world.replicas.firstIndex { $0.isLeading })
        let follower = (leader + 1) % 3
        #expect(ask(follower, "INCR", "count") == ":1\r\n")
        let image = restart(follower)
        for number in 1...writes { #expect(ask(follower, "INCR", "count") == ":\(number + 1)\r\n") }
        restart(follower, from: image)
        #expect(ask(follower, "STRLEN", "nothing") == ":0\r\n")
        #expect(ask(follower, "INCR", "count") == ":\(writes + 2)\r\n")
        world.run(until: world.after(500))
        #expect(Set(world.replicas.map(\.digest)).count == 1 && world.replicas[leader].isLeading)
        #expect(world.violation == nil)
    }
}
