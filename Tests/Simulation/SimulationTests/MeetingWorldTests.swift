import Foundation
import Primitives
import Simulator
import Testing

@Suite("Hosts that meet and part")
struct MeetingWorldTests {
    @Test(
        "after moves, cuts and crashes all hosts are connected, and each listener knows what runs",
        arguments: Seeds.through(30))
    func heals(seed: UInt64) throws {
        var history = try MeetingHistory(seed: seed)
        let duration = history.heal(within: .seconds(240))
        #expect(duration != nil, "\(history.world.shortcomings) after \(history.steps)")
    }

    @Test("hosts that have all changed address reconnect only with multicast, within 70 s of its return")
    func lanAnnouncements() throws {
        var world = MeetingWorld(hosts: 3, seed: 1)
        world.run(for: .seconds(5))
        #expect(world.shortcomings == [])
        world.passesMulticast = false
        for index in world.nodes.indices { world.move(index) }
        world.run(for: .seconds(600))
        #expect(world.shortcomings.count == 6)
        world.passesMulticast = true
        world.run(for: .seconds(70))
        #expect(world.shortcomings == [])
    }

    @Test("hosts that are all connected dial nobody, and hold no announcement that nobody there listens to")
    func quiet() throws {
        var history = try MeetingHistory(seed: 5)
        #expect(history.heal(within: .seconds(240)) != nil)
        // Former subscriptions are kept for ten minutes, and their announcements live a while longer.
        history.world.run(for: .seconds(900))
        #expect(history.world.surplus == [] && history.world.shortcomings == [])
        let dials = history.world.dials
        history.world.run(for: .seconds(600))
        #expect(history.world.dials == dials)
    }
}
