import Primitives
import ReplicatedState
import Simulator
import Testing

/// Consumer groups of an eventual state. The tables are read as those of `ReplicaMeetingTests`.
@Suite("Consumer groups under a cut")
struct ReplicaConsumerTests {
    typealias Table = ReplicaMeetingTests.Table

    private static let made = "a XGROUP CREATE s g 0 MKSTREAM; "
    private static let read = "XREADGROUP GROUP g ann STREAMS s >"
    private static let pending = "XPENDING s g"
    private static let one = made + "a XADD s 1 f v; "

    /// Each table's questions are sent to the first replica after its steps.
    static let tables: [Table] = [
        // An entry that arrives below what was delivered is delivered too.
        Table(
            made + "part; b XADD s 1 f b; a XADD s 2 f a; a \(read); meet", (read, "s 1-0 f b"), (read, "")),
        Table(
            made + "part; b XADD s 1 f b; a XADD s 2 f a; a \(read); meet",
            ("XINFO GROUPS s", "name g consumers 1 pending 1 last-delivered-id 2-0 entries-read 1 lag 1")),
        // So is one that took the id of an acknowledged one, which gets another id and comes again.
        Table(
            made + "part; a XADD s 1 f a; a \(read); a XACK s g 1; wait 5; b XADD s 1 f b; meet",
            (read, "s 1-0 f b 1-1 f a")),
        // An acknowledgement holds against a later delivery or claim.
        Table(one + "part; a \(read); a XACK s g 1; wait 5; b \(read); meet", (pending, "0"), (read, "")),
        Table(one + "a \(read); part; a XACK s g 1; wait 5; b XCLAIM s g bob 0 1; meet", (pending, "0")),
        Table(one + "a XADD s 2 f w; a \(read); part; b XACK s g 1; c XACK s g 2; meet", (pending, "0")),
        // Of two deliveries the later is pending.
        Table(
            one + "part; a \(read); wait 5; b XREADGROUP GROUP g bob STREAMS s >; meet",
            (pending, "1 1-0 1-0 bob 1")),
        // Of two starts the lower counts.
        Table(
            "part; a XGROUP CREATE s g $ MKSTREAM; a XADD s 1 f a; wait 5; b XADD s 2 f b; b XGROUP CREATE s g $; meet",
            (read, "s 1-0 f a 2-0 f b")),
        Table(one + "a \(read); a XACK s g 1; b XGROUP SETID s g 0", (read, "s 1-0 f v")),
        // A group stays destroyed, and its next life has nothing of it.
        Table(
            one + "part; a XGROUP DESTROY s g; b \(read); meet", ("XINFO GROUPS s", ""),
            ("XGROUP CREATE s g 0", "OK"), (pending, "0"), (read, "s 1-0 f v")),
        Table(one + "part; a DEL s; b \(read); meet", ("XINFO GROUPS s", ""), ("XLEN s", "0")),
        Table(one + "a \(read); b RENAME s t; c COPY t s", (pending, "1 1-0 1-0 ann 1"), (read, "")),
        Table(
            one + "a \(read); a PEXPIRE s 2500; part; b EXPIRE s 50; wait 3000; meet",
            (pending, "1 1-0 1-0 ann 1")),
    ]

    @Test("consumer group scenarios with partitions converge to the expected results", arguments: tables)
    func outcome(table: Table) {
        let stage = ReplicaStage()
        stage.play(table.steps)
        stage.expectEqual()
        for (question, answer) in table.found { #expect(stage.ask(stage.replicas[0], question) == answer) }
    }

    @Test("a cut that outlasts the log loses no entry either")
    func wholeState() {
        let stage = ReplicaStage()
        stage.play(
            Self.made
                + "part; a XADD s 1 f a; wait 5; b XADD s 1 f b; a XADD s 3 f c; a \(Self.read); a XACK s g 3"
        )
        // After a start from its snapshot the replica has no deltas to send, and sends its whole state.
        stage.play("b BGSAVE; wait 300")
        stage.replicas[1].settle()
        stage.replicas[1].restart()
        stage.replicas[1].settle()
        stage.play("meet; meet")
        stage.expectEqual()
        #expect(stage.replicas[0].statistics.reconciliations > 0)
        #expect(stage.ask(stage.replicas[0], Self.read) == "s 1-0 f b 1-1 f a")
    }

    @Test("with cuts and restarts no entry is lost, and no acknowledgement", arguments: 0..<UInt64(6))
    func workers(seed: UInt64) {
        let stage = ReplicaStage()
        var random = SeededRandom(seed: seed)
        var (added, delivered, acknowledged): (Set<Substring>, Set<Substring>, Set<Substring>) = ([], [], [])
        // The entries that each replica's consumer works on, and those acknowledged when all last met.
        var (held, settled): ([[Substring]], Set<Substring>) = ([[], [], []], [])
        func take(_ index: Int, _ command: String) {
            let words = stage.ask(stage.replicas[index], command).split(separator: " ")
            for (id, field) in zip(words, words.dropFirst()) where field == "job" {
                #expect(!settled.contains(id), "\(id) comes again")
                delivered.insert(id)
                held[index].append(id)
            }
        }
        stage.play("part; a XGROUP CREATE s g $ MKSTREAM; b XGROUP CREATE s g $ MKSTREAM; meet")
        for _ in 0..<200 {
            let index = Int(random.next() % 3)
            let replica = stage.replicas[index]
            switch random.next() % 40 {
            case 0..<14: added.insert(stage.ask(replica, "XADD s * job 1")[...])
            case 14..<24: take(index, "XREADGROUP GROUP g c\(index) COUNT 2 STREAMS s >")
            case 24..<27: take(index, "XAUTOCLAIM s g c\(index) 20 - COUNT 2")
            case 27..<36:
                for id in held[index] where stage.ask(replica, "XACK s g \(id)") == "1" {
                    acknowledged.insert(id)
                }
                held[index] = []
            case 36: stage.play("part")
            case 37:
                stage.play("part")
                // Until its disk has all that it answered.
                stage.wait(300)
                replica.settle()
                replica.restart()
                replica.settle()
                held[index] = []
            default:
                stage.play("part; meet")
                settled = acknowledged
            }
            for _ in 0..<random.next() % 4 { stage.carryOne(&random) }
            stage.wait(Int(random.next() % 5))
        }
        stage.play("part; meet")
        settled = acknowledged
        take(0, "XREADGROUP GROUP g last STREAMS s >")
        #expect(delivered == added)
        let left = stage.ask(stage.replicas[0], "XPENDING s g - + 999").split(separator: " ")
        #expect(Set(left.filter { $0.contains("-") }) == added.subtracting(acknowledged))
        stage.play("meet")
        stage.expectEqual()
    }
}
