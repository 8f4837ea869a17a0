import Primitives
import ReplicatedState
import Simulator
import Testing

@Suite("A replica whose disk was set back")
struct ReplicaSetBackTests {
    /// Three replicas that hear each other. The last one is the subject.
    private final class Group {
        var all: [SimulatedReplica] = []
        private var starts: UInt8 = 10
        var subject: SimulatedReplica { all[2] }

        init() {
            for number in UInt8(1)...3 { add(number) }
            run(seconds: 3)
        }

        @discardableResult
        func add(_ number: UInt8, disk: SimulatedDisk = SimulatedDisk()) -> SimulatedReplica {
            let replica = SimulatedReplica(number, group: ReplicaLifeTests.group)
            replica.settings.takesEpochsFromClock = true
            replica.now = all.first?.now ?? replica.now
            all.append(replica)
            boot(replica, from: disk)
            connect(replica)
            return replica
        }

        func boot(_ replica: SimulatedReplica, from disk: SimulatedDisk) {
            starts += 1
            replica.disk = disk
            replica.restart(as: InstanceID([UInt8](repeating: starts, count: 16)))
            replica.settle()
        }

        func connect(_ replica: SimulatedReplica) {
            for other in all where other !== replica && !other.isDead {
                other.meet(replica.id)
                replica.meet(other.id)
            }
        }

        /// - Returns: its disk.
        @discardableResult
        func switchOff(_ replica: SimulatedReplica, isClean: Bool = false) -> SimulatedDisk {
            if isClean {
                replica.close()
                replica.settle()
                all.carryMessages()
            }
            replica.kill()
            replica.outbox = []
            for other in all where other !== replica { other.part(replica.id) }
            return replica.disk
        }

        /// Starts a failed replica again, as its sidecar does.
        ///
        /// - Returns: the number of such starts.
        @discardableResult
        func run(seconds: Int) -> Int {
            var restarts = 0
            for _ in 0..<seconds {
                all.carryMessages(seconds: 1)
                for replica in all where replica.failure != nil {
                    restarts += 1
                    boot(replica, from: switchOff(replica))
                    connect(replica)
                }
            }
            return restarts
        }

        func write(_ count: Int, _ random: inout SeededRandom) {
            for _ in 0..<count {
                let running = all.filter { !$0.isDead }
                let replica = running[Int(random.next() % UInt64(running.count))]
                let name = "\(random.next() % 4)"
                switch random.next() % 6 {
                case 0: _ = replica.ask("SET", "key" + name, "\(random.next())")
                case 1: _ = replica.ask("DEL", "key" + name, "count" + name)
                case 2: _ = replica.ask("INCR", "count" + name)
                case 3: _ = replica.ask("SADD", "set", name)
                case 4: _ = replica.ask("SREM", "set", name)
                default: run(seconds: 1)
                }
            }
            run(seconds: 2)
        }

        /// Takes an image of the subject, lets it run on for a while, and switches it off.
        func imageAndLose(isClean: Bool, _ random: inout SeededRandom) -> SimulatedDisk {
            write(20, &random)
            #expect(subject.ask("SET", "deleted", "1") == "+OK\r\n")
            run(seconds: 2)
            let image = switchOff(subject, isClean: isClean)
            run(seconds: 60)
            boot(subject, from: image)
            connect(subject)
            #expect(subject.ask("SET", "lost run", "1") == "+OK\r\n")
            #expect(subject.ask("DEL", "deleted") == ":1\r\n")
            write(20, &random)
            switchOff(subject, isClean: isClean)
            run(seconds: Int(5 + random.next() % 30))
            write(10, &random)
            return image
        }

        func expectAgreement(on keys: [String]) {
            #expect(Set(all.filter { !$0.isDead }.map(\.keyspaceDigest)).count == 1)
            for replica in all where !replica.isDead {
                for key in keys { #expect(replica.ask("EXISTS", key) == ":1\r\n", "\(key)") }
                #expect(replica.ask("EXISTS", "deleted") == ":0\r\n")
            }
        }
    }

    @Test(
        "a replica whose disk was reverted recovers its lost changes, and its peers get its new ones",
        arguments: [false, true], 1...4 as ClosedRange<UInt64>)
    func rejoins(isClean: Bool, seed: UInt64) {
        var random = SeededRandom(seed: seed)
        let group = Group()
        group.boot(group.subject, from: group.imageAndLose(isClean: isClean, &random))
        // More changes than the lost run made, so that no counter would betray a repeated epoch.
        for number in 0..<40 { _ = group.subject.ask("SET", "alone\(number)", "1") }
        group.connect(group.subject)
        #expect(group.run(seconds: 10) == 0)
        group.write(20, &random)
        group.expectAgreement(on: ["lost run", "alone0", "alone39"])
    }

    @Test("after a boot with the image's time it starts again, in a later epoch", arguments: [false, true])
    func clockBehind(isClean: Bool) {
        var random = SeededRandom(seed: 1)
        let group = Group()
        let then = group.subject.now.wall
        let image = group.imageAndLose(isClean: isClean, &random)
        group.subject.now.wall = then
        group.boot(group.subject, from: image)
        // The others accept no certificate of it until its clock is right.
        group.subject.now.wall = group.all[0].now.wall
        group.connect(group.subject)
        #expect(group.run(seconds: 10) == 1)
        #expect(group.subject.ask("SET", "after", "1") == "+OK\r\n")
        group.write(20, &random)
        group.expectAgreement(on: ["lost run", "after"])
    }

    @Test("a clone of its disk that runs beside it changes nothing at the others")
    func clone() {
        let group = Group()
        let image = group.switchOff(group.subject)
        group.boot(group.subject, from: image)
        group.connect(group.subject)
        group.run(seconds: 20)
        let clone = group.add(3, disk: image)
        #expect(clone.ask("SET", "deleted", "by the clone") == "+OK\r\n")
        #expect(group.run(seconds: 20) == 0)
        #expect(group.subject.ask("SET", "original", "1") == "+OK\r\n")
        group.switchOff(clone)
        #expect(group.run(seconds: 3) == 0)
        group.expectAgreement(on: ["original"])
    }

    @Test("a clock far ahead leaves room for later starts, and one before 2025 is no error")
    func extremeClocks() {
        for seconds in [0, 200_000_000_000] as [Int64] {
            let replica = SimulatedReplica(1, group: ReplicaLifeTests.group)
            replica.settings.takesEpochsFromClock = true
            replica.now.wall = WallTime(seconds: seconds)
            var epochs: [UInt32] = []
            for _ in 0..<2 {
                replica.restart()
                replica.settle()
                epochs.append(replica.name.epoch)
            }
            #expect(epochs[1] == epochs[0] + 1 && epochs[1] < UInt32.max - 16_000_000, "\(epochs)")
        }
    }
}
