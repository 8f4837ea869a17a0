import Identity
import Primitives
import Simulator
import Testing

@Suite("Guests among simulated hosts")
struct GuestWorldTests {
    private let names = (0..<3).map { try! WorkloadName(namespace: "shop", name: "s\($0)") }

    private func addGuests(_ count: Int, to world: inout MeetingWorld) {
        for _ in 0..<count {
            let guest = world.addGuest()
            world.run(names[guest % 3], on: guest)
            world.subscribe(guest, to: names[(guest + 1) % 3])
        }
    }

    private func check(_ world: MeetingWorld, hosts: Int) {
        let guests = world.nodes.filter { $0.isGuest && $0.isAlive }
        #expect(world.misbeliefs == [])
        #expect(guests.allSatisfy { $0.linkCount == 1 })
        for host in 0..<hosts where world.nodes[host].isAlive {
            #expect(world.hostNames(at: host).count == hosts)
            #expect(world.guestNames(at: host) == Set(guests.map(\.name)))
        }
    }

    @Test(
        "guests spread over the hosts, outlive their inviter, and are forgotten seconds after they are killed"
    )
    func lifeCycle() {
        var world = MeetingWorld(hosts: 3, seed: 1)
        world.subscribe(2, to: names[0])
        world.run(for: .seconds(5))
        addGuests(24, to: &world)
        world.run(for: .seconds(1))
        for _ in 0..<30 {
            // No workload may seem to have ended while its guest moves.
            #expect(world.misbeliefs == [])
            world.run(for: .milliseconds(700))
        }
        check(world, hosts: 3)
        #expect(world.nodes[..<3].allSatisfy { $0.guestLinks.count >= 3 })
        world.crash(0)
        world.run(for: .seconds(3))
        check(world, hosts: 3)
        for guest in 3..<15 { world.crash(guest) }
        world.run(for: .seconds(3))
        check(world, hosts: 3)
    }

    @Test("a full host sends guests to the other hosts, and the guest past all limits waits for room")
    func fullHosts() {
        var capacity = NodeCapacity()
        capacity.guests = 2
        var world = MeetingWorld(hosts: 3, seed: 1, capacity: capacity)
        world.run(for: .seconds(5))
        addGuests(6, to: &world)
        world.run(for: .seconds(90))
        check(world, hosts: 3)
        addGuests(1, to: &world)
        world.run(for: .seconds(30))
        #expect(world.guestNames(at: 0).count == 6)
        world.crash(3)
        world.run(for: .seconds(90))
        check(world, hosts: 3)
    }

    @Test("after crashes, moves and partitions, each listener knows what runs", arguments: Seeds.through(8))
    func heals(seed: UInt64) {
        var world = MeetingWorld(hosts: 3, seed: seed)
        var random = SeededRandom(seed: seed)
        world.run(names[0], on: 1)
        world.subscribe(2, to: names[1])
        world.run(for: .seconds(5))
        addGuests(6, to: &world)
        world.run(for: .seconds(1))
        for _ in 0..<12 {
            let node = Int(random.next() % 9)
            switch random.next() % 6 {
            case 0: world.crash(node)
            case 1: world.start(node)
            case 2: world.cut((0..<9).map { _ in Int(random.next() % 2) })
            case 3: world.run(names[node % 3], on: node)
            case 4: world.end(workload: 0, on: node)
            default: world.move(max(node, 1))
            }
            world.run(for: .milliseconds(random.next() % 60_000))
        }
        world.cut(Array(repeating: 0, count: 9))
        for node in 0..<9 { world.start(node) }
        // A tombstone is lost if its only holder crashes, and the announcement then expires.
        world.run(for: Limits.announcementLife * 2)
        check(world, hosts: 3)
    }
}
