import Primitives
import Testing

@testable import ReplicatedState
@testable import Simulator

/// Each test runs at each of three replicas, of which one leads.
@Suite("Waiting clients and events of a strong state")
struct StrongWaitingTests {
    private final class Client {
        let (world, index): (StrongWorld, Int)
        let id: ClientID

        init(_ world: StrongWorld, _ index: Int) {
            self.world = world
            self.index = index
            id = world.replicas[index].connect(at: world.now)!
        }

        /// Sends a pipeline, and takes the first thing that comes back within a moment.
        @discardableResult
        func ask(_ commands: String...) -> String {
            let requests = commands.map { $0.split(separator: " ").map(String.init) }
            world.touch(index) { $0.send(requests, from: id, at: $1) }
            for _ in 0..<300 where world.replicas[index].replies[id] == nil {
                world.run(until: world.after(1))
            }
            return take()
        }

        func take(after milliseconds: UInt64 = 0) -> String {
            world.run(until: world.after(milliseconds))
            defer { world.replicas[index].forgetReplies(id) }
            return String(decoding: world.replicas[index].replies[id] ?? [], as: UTF8.self)
                .split(separator: "\r\n").filter { !"$*".contains($0.first ?? " ") }.joined(separator: " ")
        }
    }

    private let world = StrongWorldTests().calm()

    @Test("an element that a client waits for is gone once its push is answered", arguments: 0..<3)
    func served(at index: Int) {
        let first = Client(world, index)
        let second = Client(world, index)
        let pusher = Client(world, index)
        first.ask("BLMOVE a b LEFT LEFT 0")
        second.ask("BLMOVE b c LEFT LEFT 0")
        #expect(pusher.ask("RPUSH a x") == ":1")
        #expect(first.take() == "x" && second.take() == "x")
        first.ask("BLPOP a 0")
        #expect(
            (pusher.ask("RPUSH a y", "LLEN a") + pusher.take(after: 100)).replacing(" ", with: "") == ":1:0")
    }

    @Test("a follower keeps requests back while the leader runs scripts, and those that it refuses never run")
    func busyLeader() throws {
        let leader = try #require(world.replicas.firstIndex { $0.isLeading })
        let client = Client(world, (leader + 1) % 3)
        func tell(_ milliseconds: UInt64?) {
            world.touch(leader) { replica, _ in replica.tellOfScripts(milliseconds.map { .milliseconds($0) })
            }
            world.run(until: world.after(50))
        }
        tell(20)
        #expect(client.ask("INCR n") == "")
        tell(nil)
        #expect(client.take(after: 100) == ":1")
        tell(1_000)
        #expect(client.ask("INCR n") == "" && client.take(after: 250).hasPrefix("-BUSY "))
        #expect(client.ask("GET n").hasPrefix("-BUSY ") && client.ask("PING") == "+PONG")
        // The last notice is lost.
        #expect(client.take(after: 1_000) == "" && client.ask("INCR n") == ":2")
    }

    @Test("a woken client that hangs up holds nobody up", arguments: 0..<3)
    func hungUp(at index: Int) {
        let first = Client(world, index)
        let second = Client(world, index)
        let pusher = Client(world, index)
        for delay in 0..<UInt64(8) {
            let gone = Client(world, index)
            gone.ask("BLPOP a 0")
            first.ask("BLPOP a 0")
            world.touch(index) { $0.send([["RPUSH", "a", "x"]], from: pusher.id, at: $1) }
            world.run(until: world.after(delay))
            world.touch(index) { $0.hangUp(gone.id, at: $1) }
            #expect(pusher.take(after: 100) == ":1" && second.ask("LLEN a") == ":0")
            if first.take().isEmpty { second.ask("RPUSH a y") }
            _ = first.take(after: 100)
        }
    }

    @Test("consumers at all replicas get each entry once, and hear when the group is gone", arguments: 0..<3)
    func consumers(at index: Int) {
        let writer = Client(world, index)
        let readers = (0..<3).map { Client(world, $0) }
        #expect(writer.ask("XGROUP CREATE s g $ MKSTREAM") == "+OK")
        for reader in readers { reader.ask("XREADGROUP GROUP g c\(reader.index) BLOCK 0 STREAMS s >") }
        // Waiting adds nothing to the log.
        let entries = world.replicas[index].position
        world.run(until: world.after(200))
        #expect(world.replicas[index].position == entries)
        for number in 1...2 {
            writer.ask("XADD s \(number) f v")
            #expect(readers.map { $0.take(after: 50) }.sorted() == ["", "", "s \(number)-0 f v"])
        }
        writer.ask(index == 0 ? "XGROUP DESTROY s g" : "DEL s")
        #expect(readers.map { $0.take(after: 50) }.joined().hasSuffix("no longer exists"))
        #expect(Set(world.replicas.map(\.digest)).count == 1)
    }

    @Test("a replica publishes the events of the command, wherever that was sent", arguments: 0..<3)
    func events(at index: Int) {
        let listener = Client(world, index)
        listener.ask("CONFIG SET notify-keyspace-events KA")
        listener.ask("PSUBSCRIBE __keyspace@0__:*")
        _ = listener.take(after: 50)
        for index in 0..<3 {
            let writer = Client(world, index)
            for command in [
                "LPUSH l a", "RENAME l m", "APPEND k x", "SADD t a", "SPOP t", "DEL m", "PEXPIRE k 1",
            ] {
                writer.ask(command)
            }
            let names = listener.take(after: 100).split(separator: " ").filter {
                !$0.hasPrefix("__") && $0 != "pmessage"
            }
            #expect(
                names.joined(separator: " ")
                    == "lpush rename_from rename_to append sadd spop del del expire expired")
        }
    }

    @Test("no group is made beside a replica of the first release, also while that one is away")
    func older() throws {
        let old = try #require(world.replicas.first { !$0.isLeading }).index
        func meetAgain(as oldReplicas: Set<Int>) {
            world.oldReplicas = oldReplicas
            for index in 0..<3 where index != old { world.part(old, index) }
        }
        let client = Client(world, (old + 1) % 3)
        meetAgain(as: [old])
        world.run(until: world.after(1_000))
        #expect(client.ask("XGROUP CREATE s g $ MKSTREAM").hasSuffix("upgrade all replicas first"))
        meetAgain(as: [])
        #expect(client.ask("XGROUP CREATE s g $ MKSTREAM").hasSuffix("upgrade all replicas first"))
        world.run(until: world.after(1_000))
        #expect(client.ask("XGROUP CREATE s g $ MKSTREAM") == "+OK")
    }
}
