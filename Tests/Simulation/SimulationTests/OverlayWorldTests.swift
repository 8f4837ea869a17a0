import Identity
import Primitives
import Simulator
import Testing

@Suite("Updates among many nodes that have few neighbours")
struct OverlayWorldTests {
    @Test("an update reaches all nodes, even after 30% vanish, and no node sends far more than the median")
    func reaches() {
        var world = OverlayWorld(OverlaySettings(nodes: 200))
        world.form()
        world.reset()
        let calm = world.tell(10, every: 1_000, then: 3_000)
        #expect(calm.missing == 0 && calm.to999 ?? .infinity <= 2)
        let bytes = OverlaySpread(world.nodes.map { Double($0.sentBytes) })
        #expect(bytes.most <= 3 * bytes.median)
        world.lose(percent: 30)
        let lost = world.tell(1, every: 0, then: 10_000)
        #expect(lost.missing == 0 && lost.to999 ?? .infinity <= 5)
    }

    @Test(
        "updates reach all honest nodes when a fifth drop, delay, replay or forge, beside other domains and releases"
    )
    func hostile() {
        var settings = OverlaySettings(nodes: 200)
        settings.hostilePerMille = 200
        settings.othersPerMille = 100
        settings.formerPerMille = 100
        settings.laterPerMille = 300
        var world = OverlayWorld(settings)
        world.form()
        for subject in 0..<settings.subjects { world.publish(subject, by: world.someone(), isEnd: true) }
        let figures = world.tell(0, every: 0, then: 60_000)
        #expect(figures.missing == 0)
        #expect(world.differing == 0)
        #expect(world.replacements > 0 && world.honestReplacements == 0)
    }

    @Test("both sides of a partition converge after it heals")
    func heals() {
        var world = OverlayWorld(OverlaySettings(nodes: 200))
        world.form()
        world.cut { UInt8($0 % 2) }
        world.tell(20, every: 30_000)
        #expect(world.differing > 0)
        world.cut { _ in 0 }
        world.run(milliseconds: 180_000)
        #expect(world.differing == 0)
    }

    @Test("the overlay simulation is deterministic for a seed")
    func repeats() {
        let counts = (0..<2).map { _ in
            var world = OverlayWorld(OverlaySettings(nodes: 50))
            world.form()
            return world.nodes.map(\.sentBytes)
        }
        #expect(counts[0] == counts[1])
    }

    @Test("hosts of a domain beyond 20 connect to a few, and still hear of all that runs")
    func hosts() throws {
        var world = MeetingWorld(hosts: Limits.hostsAllConnected + 1, seed: 1)
        let name = try WorkloadName(namespace: "default", name: "w")
        world.run(for: .seconds(30))
        for index in world.nodes.indices { world.subscribe(index, to: name) }
        for index in 0..<5 { world.run(name, on: index * 5) }
        world.run(for: .seconds(10))
        #expect(world.misbeliefs == [])
        // The first node is the others' seed, and yet most of them leave it.
        world.run(for: .seconds(60))
        let links = world.nodes.map(\.linkCount).sorted()
        #expect(links.first! >= 3 && links.last! <= 2 * links[links.count / 2] + 2, "\(links)")
    }

    @Test("beyond 20 hosts all know within a minute that one has vanished, and at once that it is back")
    func vanished() {
        var world = MeetingWorld(hosts: 30, seed: 3)
        world.run(for: .seconds(30))
        world.crash(7)
        world.run(for: .seconds(15))
        for index in world.nodes.indices where index != 7 {
            #expect(world.absent(from: index) == ["h7"], "h\(index)")
        }
        world.start(7)
        world.run(for: .seconds(5))
        world.cut(world.nodes.indices.map { $0 == 12 ? 1 : 0 })
        world.run(for: .seconds(60))
        for index in world.nodes.indices where index != 12 {
            #expect(world.absent(from: index) == ["h12"], "h\(index)")
        }
        world.cut(world.nodes.map { _ in 0 })
        world.run(for: .seconds(60))
        for index in world.nodes.indices { #expect(world.absent(from: index) == [], "h\(index)") }
    }

    @Test("20 hosts are all connected with each other")
    func all() {
        var world = MeetingWorld(hosts: Limits.hostsAllConnected, seed: 1)
        world.run(for: .seconds(20))
        #expect(world.shortcomings == [])
    }

    @Test(
        "of 25 hosts five drop, delay, replay and forge: the others believe nothing wrong, and miss nothing")
    func hostileHosts() throws {
        var world = MeetingWorld(hosts: 25, seed: 2)
        let name = try WorkloadName(namespace: "default", name: "w")
        let hostile: [MeetingConduct] = [.drops, .delays, .replays, .forges, .forges]
        for (index, conduct) in hostile.enumerated() { world.turn(5 * index + 4, conduct, lyingAbout: name) }
        world.run(for: .seconds(20))
        for index in world.nodes.indices where index % 5 != 4 { world.subscribe(index, to: name) }
        for index in 0..<5 { world.run(name, on: index * 5) }
        world.run(for: .seconds(30))
        #expect(world.misbeliefs == [])
        // Ended workloads don't come back.
        for index in 0..<3 { world.end(workload: 0, on: index * 5) }
        world.run(for: .seconds(40))
        #expect(world.misbeliefs == [])
    }
}
