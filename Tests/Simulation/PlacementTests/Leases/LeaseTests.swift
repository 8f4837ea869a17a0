import Foundation
import Placement
import Primitives
import SeededInput
import Testing
import Workloads

@Suite("The lease of a service with takeover")
struct LeaseTests {
    private func settled(hosts: Int) -> LeaseWorld {
        var world = LeaseWorld(hosts: hosts, seed: 1)
        world.run(seconds: 15)
        return world
    }

    @Test(
        "the voters are the home alone, three or five",
        arguments: [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (7, 5)])
    func voters(hosts: Int, voters: Int) {
        let world = settled(hosts: hosts)
        #expect(world.writers == ["h0"])
        #expect(world.hosts.allSatisfy { $0.disk.voters.hosts.count == voters })
    }

    @Test(
        "hosts that may not run the service have one seat at most, and can't stop it by leaving",
        arguments: [(1, 1), (2, 3), (3, 3), (4, 5), (5, 5)], [true, false])
    func witnesses(counts: (runners: Int, voters: Int), wereSeated: Bool) {
        var world = LeaseWorld(hosts: counts.runners + 3, seed: 1)
        // An earlier release has chosen the voters by their names.
        if wereSeated { world.run(seconds: 15) }
        world.witnesses = ["h1", "h2", "h3"]
        world.run(seconds: 15)
        let voters = world.hosts[0].disk.voters.hosts
        #expect(
            voters.count == counts.voters && voters.count(where: world.witnesses.contains) <= 1, "\(voters)")
        for index in 1...3 { world.reset(index, for: 600_000) }
        #expect(world.run(within: 40) { $0.writers != ["h0"] } == nil)
        #expect(world.violation == nil)
    }

    @Test("a home whose only peer is gone doesn't depend on the witness")
    func lastWitness() {
        var world = LeaseWorld(hosts: 3, seed: 1)
        world.witnesses = ["h2"]
        world.run(seconds: 15)
        for index in 1...2 {
            world.reset(index, for: 600_000)
            #expect(world.run(within: 20) { $0.writers != ["h0"] } == nil)
        }
    }

    @Test(
        "a home that is cut off, one way or both, stops within 5 s, and another host goes on",
        arguments: [(true, true, 12), (true, false, 12), (false, true, 30)])
    func cut(sending: Bool, receiving: Bool, seconds: Int) {
        var world = settled(hosts: 3)
        world.isolate(0, for: 60_000, sending: sending, receiving: receiving)
        #expect(world.run(within: 5) { $0.writers.isEmpty } != nil)
        #expect(world.run(within: seconds - 4) { $0.writers == ["h1"] } != nil)
        world.run(seconds: 90)
        #expect(world.terms.map(\.holder) == ["h0", "h1"] && world.violation == nil)
    }

    @Test("the loss of one voter, a short cut, a new runner and a pause of all hosts take nothing over")
    func noTakeover() {
        var world = settled(hosts: 3)
        world.isolate(2, for: 30_000)
        #expect(world.run(within: 40) { $0.writers.isEmpty } == nil)
        world.killRunner(0, for: 2_000)
        #expect(world.run(within: 20) { $0.writers.isEmpty } == nil)
        world.isolate(0, for: 5_500)
        world.run(seconds: 20)
        for index in 0..<3 { world.isolate(index, for: 60_000) }
        world.run(seconds: 80)
        for index in 0..<3 { world.hosts[index].pausedUntil = world.time + 60_000 }
        world.run(seconds: 80)
        #expect(world.terms.count == 1 && world.writers == ["h0"])
    }

    @Test("of two hosts none stops itself and none takes over, until a person declares the home off")
    func twoHosts() {
        var world = settled(hosts: 2)
        world.isolate(0, for: 1_000_000)
        #expect(world.run(within: 60) { $0.writers != ["h0"] } == nil)
        world.reset(0, for: 1_000_000)
        world.order(on: 1, home: "h1", epoch: 1)
        #expect(world.run(within: 30) { !$0.writers.isEmpty } == nil)
        world.hosts[1].off = ["h0"]
        #expect(world.run(within: 1) { $0.writers == ["h1"] } != nil)
    }

    @Test("a minority returns to an earlier epoch only once half of its voters are declared off")
    func minorityAfterOff() {
        var world = settled(hosts: 5)
        for (one, other) in [0, 4].flatMap({ one in [1, 2, 3].map { (one, $0) } }) {
            (world.cuts[one][other], world.cuts[other][one]) = (1_000_000, 1_000_000)
        }
        #expect(world.run(within: 30) { $0.writers == ["h1"] } != nil)
        #expect(world.hosts[0].disk.voters.hosts == ["h0", "h1", "h2", "h3", "h4"])
        for index in [1, 2] {
            world.reset(index, for: 1_000_000)
            world.hosts[0].off.insert("h\(index)")
            #expect(world.run(within: 30) { $0.writers.contains("h0") } == nil)
        }
        world.reset(3, for: 1_000_000)
        world.hosts[0].off.insert("h3")
        #expect(world.run(within: 5) { $0.writers == ["h0"] } != nil)
        #expect(history(seed: 4_589, speeds: 800..<1_250).violation == nil)
    }

    @Test("a planned move doesn't wait for the lease to run out", arguments: [2, 3, 5])
    func move(hosts: Int) {
        var world = settled(hosts: hosts)
        world.hosts[0].program = nil
        for index in 0..<hosts { world.order(on: index, home: "h1", epoch: 1) }
        #expect(world.run(within: 2) { $0.writers == ["h1"] } != nil)
    }

    @Test("an order that a former home wrote while it was cut off doesn't bring its data back")
    func staleOrder() {
        var world = settled(hosts: 3)
        world.isolate(0, for: 30_000)
        world.run(seconds: 25)
        world.order(on: 0, home: "h0", epoch: 0)
        world.run(seconds: 40)
        #expect(world.terms.map(\.holder) == ["h0", "h1", "h1"] && world.writers == ["h1"])
    }

    @Test("a lost voter is replaced, so that the next loss is survived too")
    func replacement() {
        var world = settled(hosts: 4)
        world.reset(2, for: 1_000_000)
        world.run(seconds: 15)
        world.reset(0, for: 1_000_000)
        #expect(world.run(within: 15) { $0.writers == ["h1"] } != nil)
    }

    @Test(
        "a voter and the hosts that could replace it fail one after another, and the service keeps running",
        arguments: [
            (hosts: 4, lost: [2, 3]), (hosts: 6, lost: [3, 4, 5]), (hosts: 7, lost: [3, 4, 5, 6]),
        ], 0...3)
    func lostReplacement(layout: (hosts: Int, lost: [Int]), seconds: Int) {
        var world = settled(hosts: layout.hosts)
        for index in layout.lost {
            world.reset(index, for: 600_000)
            #expect(world.run(within: seconds) { $0.writers != ["h0"] } == nil)
        }
        #expect(world.run(within: 40) { $0.writers != ["h0"] } == nil)
        #expect(world.violation == nil)
    }

    @Test(
        "the voters refuse an automatic takeover from a copy that has left the list, and a new term clears the list",
        arguments: [true, false])
    func syncedCopies(isRemoved: Bool) {
        var world = settled(hosts: 3)
        let copy = SyncedCopy(host: "h1", session: 7)
        world.takeoverSession = 7
        world.syncedCopies = ["h0": [copy]]
        world.run(seconds: 3)
        #expect(world.hosts.allSatisfy { $0.disk.voters.syncedCopies == [copy] })
        if isRemoved {
            // The host with the copy never hears of its removal from the home.
            world.isolate(1, for: 4_000)
            world.syncedCopies = ["h0": []]
            world.run(seconds: 3)
            #expect(
                world.hosts[0].lease?.areVotersConfirmed == true
                    && world.hosts[1].disk.voters.syncedCopies == [copy])
        }
        world.reset(0, for: 60_000)
        world.run(seconds: 50)
        #expect(world.writers == (isRemoved ? [] : ["h1"]) && world.hosts[2].disk.voters.syncedCopies.isEmpty)
        world.run(seconds: 60)
        #expect(world.writers == [isRemoved ? "h0" : "h1"] && world.violation == nil)
    }

    @Test("a home that is cut off never sees the removal of a copy confirmed")
    func unconfirmedRemoval() {
        var world = settled(hosts: 3)
        world.syncedCopies = ["h0": [SyncedCopy(host: "h1", session: 7)]]
        world.run(seconds: 3)
        world.isolate(0, for: 60_000)
        world.syncedCopies = ["h0": []]
        #expect(
            world.run(within: 30) {
                $0.hosts[0].lease?.areVotersConfirmed == true && $0.hosts[0].disk.voters.syncedCopies.isEmpty
            } == nil)
    }

    // MARK: Random histories

    /// - Parameter speeds: of the hosts' clocks, in thousandths.
    private func history(seed: UInt64, speeds: Range<Int>) -> LeaseWorld {
        var world = LeaseWorld(hosts: [3, 3, 3, 4, 5, 6][Int(seed % 6)], seed: seed)
        let count = world.hosts.count
        for index in 0..<count {
            world.hosts[index].speed = speeds.lowerBound + world.numbers.below(speeds.count)
            world.hosts[index].offset = world.numbers.below(1_000_000)
            if index > 1, world.numbers.below(4) == 0 {
                world.hosts[index].startsAt = world.numbers.below(40_000)
            }
        }
        world.isRough = true
        var gone: Int?
        while world.time < 70_000 {
            world.run(seconds: 1 + world.numbers.below(8))
            let writer = world.hosts.firstIndex { $0.program != nil }
            let any = world.numbers.below(count)
            let index = world.numbers.below(2) == 0 ? writer ?? any : any
            let duration = 500 + world.numbers.below(20_000)
            let other = world.numbers.below(count)
            let term = world.hosts[index].order.term
            switch world.numbers.below(14) {
            case 0, 1: world.isolate(index, for: duration)
            case 2: world.isolate(index, for: duration, sending: false)
            case 3: world.isolate(index, for: duration, receiving: false)
            case 4: world.cuts[index][other] = world.time + duration
            case 5:
                let side = (0..<count).map { _ in world.numbers.below(2) }
                for (one, two) in (0..<count * count).map({ ($0 / count, $0 % count) })
                where side[one] != side[two] {
                    world.cuts[one][two] = world.time + duration
                }
            case 6: world.hosts[index].pausedUntil = world.time + duration
            case 7: world.killRunner(index, for: duration / 4)
            case 8: world.reset(index, for: duration)
            case 9: world.hosts[index].fullUntil = world.time + duration
            case 10, 11:
                world.order(on: index, home: "h\(other)", epoch: term.epoch + world.numbers.next() % 3)
            case 12:
                // The other side of a partition names a new home at once, and its runners forget their last grants.
                world.isolate(index, for: duration)
                world.order(on: other, home: "h\(other)", epoch: term.epoch + 1)
                for host in 0..<count where host != index { world.killRunner(host, for: 0) }
            default:
                // A person removes a host that is off permanently.
                guard gone == nil, other != index, world.hosts.allSatisfy({ $0.disk.voters.hosts.count >= 3 })
                else { continue }
                world.reset(index, for: 1 << 40)
                gone = index
                world.hosts[other].off = ["h\(index)"]
            }
        }
        world.isRough = false
        world.run(seconds: 21)
        if let gone, case let index = (gone + 1) % count, world.hosts[index].order.term.holder == "h\(gone)" {
            world.order(on: index, home: "h\(index)", epoch: world.hosts[index].order.term.epoch + 1)
        }
        return world
    }

    @Test("no history has two writers or returns to an earlier epoch, and each ends with one writer")
    func histories() {
        let isLong = ProcessInfo.processInfo.environment["MESH_TEST_LONG"] != nil
        var changes = 0
        for seed: UInt64 in 1...(isLong ? 10_000 : 200) {
            var world = history(seed: seed, speeds: 800..<1_250)
            #expect(world.run(within: 60) { $0.writers.count == 1 } != nil, "seed \(seed)")
            #expect(world.violation == nil, "seed \(seed)")
            changes += zip(world.terms, world.terms.dropFirst()).count { $0.holder != $1.holder }
        }
        #expect(changes > 100)
        if isLong { print("\(changes) changes of the home") }
    }

    @Test("the histories do find two writers where clocks differ more than the lease allows")
    func control() {
        #expect((1...300).contains { history(seed: $0, speeds: 50..<3_000).violation != nil })
    }

    @Test("no damage to a message or a record of a lease ends its reader")
    func mutations() throws {
        let properties: [Mutations.Property] = [
            (
                "lease",
                { bytes in
                    guard let item = try? CBOR(canonical: bytes) else { return }
                    let now = MonotonicTime(nanoseconds: 1)
                    let record = (try? DurableLeaseState(item)) ?? DurableLeaseState(LeaseWorld.origin)
                    var lease = FailoverLease(record, host: "h1", run: 1, at: now)
                    guard let message = try? LeaseMessage(item) else { return }
                    precondition((try? LeaseMessage(message.item)) == message)
                    _ = lease.receive(message, FailoverLease.LeaseInputs(term: message.term), at: now)
                }
            )
        ]
        let now = MonotonicTime(nanoseconds: 1)
        var lease = FailoverLease(DurableLeaseState(LeaseWorld.origin), host: "h0", run: 1, at: now)
        let sent = lease.runLeaseTimers(
            FailoverLease.LeaseInputs(term: LeaseTerm(epoch: 1, holder: "h0")), at: now)
        try Mutations.check(
            "lease", of: properties, from: (sent.map(\.item) + [lease.record.item]).map { $0.encoded() })
    }
}
