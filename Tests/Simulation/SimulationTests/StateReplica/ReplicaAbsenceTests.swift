import Primitives
import ReplicatedState
import Simulator
import Testing

/// The data that replicas keep for absent peers, and the state that those find on their return.
@Suite("Replicas that are away")
struct ReplicaAbsenceTests {
    private static let text = String(repeating: "x", count: 100)

    private func together() -> [SimulatedReplica] {
        let replicas = (1...3).map { SimulatedReplica(UInt8($0), group: ReplicaLifeTests.group) }
        for replica in replicas { replica.settle() }
        meet(replicas)
        replicas.carryMessages(seconds: 3)
        return replicas
    }

    private func meet(_ replicas: [SimulatedReplica]) {
        for one in replicas { for other in replicas where one !== other { one.meet(other.id) } }
    }

    /// Disconnects the last replica, and returns the others.
    private func part(_ replicas: [SimulatedReplica]) -> [SimulatedReplica] {
        let rest = Array(replicas.dropLast())
        for replica in rest {
            replica.part(replicas[2].id)
            replicas[2].part(replica.id)
        }
        return rest
    }

    /// As caches and sessions do.
    private func setAndDelete(_ replica: SimulatedReplica, _ count: Int) {
        for number in 0..<count {
            _ = replica.ask("SET", "s\(number)", Self.text)
            _ = replica.ask("DEL", "s\(number)")
        }
    }

    private func expectEqual(_ replicas: [SimulatedReplica]) {
        #expect(Set(replicas.map(\.stateHash)).count == 1)
        #expect(Set(replicas.map(\.keyspaceDigest)).count == 1)
    }

    @Test("a replica that shut down cleanly costs the others no log space, and catches up on its return")
    func farewell() {
        let replicas = together()
        let last = replicas[2]
        _ = last.ask("MSET", "kept", "1", "gone", "1")
        _ = last.ask("INCRBY", "sum", "5")
        replicas.carryMessages(seconds: 2)
        last.leave()
        last.close()
        replicas.carryMessages()
        last.kill()
        let rest = part(replicas)
        rest.carryMessages(seconds: 18)
        #expect(rest.allSatisfy { $0.ask("CRDT.REPLICAS").contains("retired") })
        _ = rest[0].ask("DEL", "gone", "sum")
        setAndDelete(rest[0], 100)
        rest.carryMessages(seconds: 4)
        #expect(rest.allSatisfy { $0.logWeight == 0 })

        last.restart()
        last.settle()
        #expect(last.ask("INCR", "sum") == ":6\r\n" && last.ask("SET", "new", "2") == "+OK\r\n")
        meet(replicas)
        replicas.carryMessages(seconds: 8)
        for replica in replicas {
            #expect(
                replica.ask("MGET", "kept", "gone", "sum", "new")
                    == "*4\r\n$1\r\n1\r\n$-1\r\n$1\r\n1\r\n$1\r\n2\r\n")
        }
        expectEqual(replicas)
    }

    @Test("a replica that shut down cleanly is waited for if it alone holds another replica's change")
    func onlyHolder() {
        let replicas = together()
        let (origin, holder) = (replicas[0], replicas[2])
        let disk: SimulatedDisk = origin.disk
        _ = origin.ask("SET", "late", "1")
        [origin, holder].carryMessages()
        origin.kill()
        holder.leave()
        holder.close()
        [replicas[1], holder].carryMessages()
        holder.kill()
        let rest: [SimulatedReplica] = part(replicas)
        origin.disk = disk
        origin.restart()
        origin.settle()
        meet(rest)
        rest.carryMessages(seconds: 18)
        for replica in rest {
            #expect(replica.ask("EXISTS", "late") == ":0\r\n")
            #expect(!replica.ask("CRDT.REPLICAS").contains("retired"))
        }
        holder.restart()
        holder.settle()
        meet(replicas)
        replicas.carryMessages(seconds: 12)
        for replica in replicas {
            #expect(replica.ask("EXISTS", "late") == ":1\r\n")
            #expect(replica.ask("CRDT.REPLICAS").contains("retired"))
        }
        expectEqual(replicas)
    }

    @Test("a replica that restarts quickly catches up from the log, without a state transfer")
    func restart() {
        let replicas = together()
        replicas[2].leave()
        replicas[2].close()
        replicas.carryMessages()
        let rest = part(replicas)
        setAndDelete(rest[0], 5)
        rest.carryMessages(seconds: 4)
        #expect(rest[0].logWeight > 0)
        replicas[2].restart()
        replicas[2].settle()
        let before = replicas[2].statistics.reconciliations
        meet(replicas)
        replicas.carryMessages(seconds: 4)
        #expect(replicas[2].statistics.reconciliations == before)
        expectEqual(replicas)
    }

    @Test("the log kept for a vanished replica is bounded, and that replica's writes merge on its return")
    func vanished() {
        let replicas = together()
        for replica in replicas { replica.absentLogBytesMaximum = 4_000 }
        _ = replicas[2].ask("INCRBY", "sum", "5")
        replicas.carryMessages(seconds: 2)
        let rest = part(replicas)
        rest.carryMessages(seconds: 12)
        replicas[2].pass(.seconds(12))
        _ = rest[0].ask("DEL", "sum")
        setAndDelete(rest[0], 200)
        rest.carryMessages(seconds: 3)
        #expect(rest.allSatisfy { $0.logWeight <= 4_000 })
        // The disconnected replica runs on alone.
        #expect(replicas[2].ask("INCR", "sum") == ":6\r\n")
        setAndDelete(replicas[2], 50)
        #expect(replicas[2].ask("SADD", "alone", "1") == ":1\r\n")
        meet(replicas)
        replicas.carryMessages(seconds: 12)
        for replica in replicas {
            #expect(replica.ask("GET", "sum") == "$1\r\n1\r\n")
            #expect(replica.ask("SCARD", "alone") == ":1\r\n")
        }
        expectEqual(replicas)
    }

    @Test(
        "with no log kept for absent replicas, a new replica never receives overwritten values",
        arguments: [0, 4_000])
    func overwritten(bound: Int) {
        let first = together()[0]
        let newcomer = SimulatedReplica(4, group: ReplicaLifeTests.group)
        first.absentLogBytesMaximum = bound
        first.restart()
        first.settle()
        for value in ["hunter2", "sealed"] { _ = first.ask("SET", "order", value) }
        first.pass(.seconds(12))
        first.wake()
        newcomer.settle()
        meet([first, newcomer])
        [first, newcomer].carryMessages(seconds: 5)
        #expect(newcomer.ask("GET", "order") == "$6\r\nsealed\r\n")
        let kept: [UInt8] = newcomer.disk.files.flatMap { newcomer.disk.contents(of: $0.name) ?? [] }
        #expect(String(decoding: kept, as: UTF8.self).contains("hunter2") == (bound > 0))
    }

    @Test("a replica that never had peers keeps only a small log of changes")
    func alone() {
        let replica = SimulatedReplica(1, group: ReplicaLifeTests.group)
        replica.settle()
        let value = String(repeating: "x", count: 30_000)
        for number in 0..<200 { _ = replica.ask("SET", "k\(number % 10)", value) }
        #expect(replica.logWeight < 2 << 20)
        let other = SimulatedReplica(2, group: ReplicaLifeTests.group)
        other.settle()
        let both = [replica, other]
        meet(both)
        both.carryMessages(seconds: 5)
        #expect(other.ask("STRLEN", "k9") == ":30000\r\n")
        expectEqual(both)
    }
}
