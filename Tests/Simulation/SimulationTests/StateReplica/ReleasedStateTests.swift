import Foundation
import Primitives
import ReplicatedState
import Simulator
import Testing

/// Data that a released version wrote is still readable, and its replicas work together.
@Suite("The state of a released version")
struct ReleasedStateTests {
    private static func replica(_ index: Int) throws -> SimulatedReplica {
        let group = try #require(StateGroupID(bytes(ofHex: ReleasedState.group)))
        let replica = SimulatedReplica(UInt8(index + 1), group: group)
        replica.settings.name = bytes(ofHex: ReleasedState.names[index])
        replica.disk = SimulatedDisk()
        for (name, text) in ReleasedState.files[index] {
            var file = [UInt8](try #require(Data(base64Encoded: text, options: .ignoreUnknownCharacters)))
            // The end of a log is where zeros begin.
            if name.hasPrefix("log-") { file += [UInt8](repeating: 0, count: 4_096) }
            replica.disk.put(file, as: name)
        }
        replica.restart()
        replica.settle()
        return replica
    }

    private static func bytes(ofHex text: String) -> [UInt8] {
        stride(from: 0, to: text.utf8.count, by: 2).compactMap {
            UInt8(text.dropFirst($0).prefix(2), radix: 16)
        }
    }

    private static func answer(_ replica: SimulatedReplica, _ command: String) -> String {
        let client = replica.connect()
        replica.send(SimulatedReplica.request(command.split(separator: " ").map(String.init)), from: client)
        replica.settle()
        return replica.takeReplies(client).split(separator: "\r\n").filter { !"$*".contains($0.first ?? " ") }
            .joined(separator: " ")
    }

    static let found = [
        ("GET text", "again"), ("GET counter", "43"), ("HMGET hash f g n", "1 two 12"),
        ("LRANGE list 0 -1", "z a b c"),
        ("SMISMEMBER set x w y", ":1 :1 :0"), ("ZSCORE sorted m", "3.5"),
        ("PEXPIRETIME kept", ":4102444800000"),
        ("XRANGE stream - +", "5-1 f v"), ("XADD stream 6-1 f v", "-ERR"), ("GET float", "1.25"),
        ("PFCOUNT hll", ":2"),
        ("GET other.text", "o"), ("EXISTS gone", ":0"),
    ]

    @Test("a released version's state opens with all its keys", arguments: [0, 1])
    func opens(index: Int) throws {
        let replica = try ReleasedStateTests.replica(index)
        #expect(replica.isReady && replica.failure == nil)
        for (command, answer) in ReleasedStateTests.found {
            let found = ReleasedStateTests.answer(replica, command)
            #expect(answer == "-ERR" ? found.hasPrefix(answer) : found == answer, "\(command): \(found)")
        }
        #expect(ReleasedStateTests.answer(replica, "DBSIZE") == (index == 0 ? ":12" : ":11"))
    }

    @Test("two replicas' states from a released version merge, and accept further writes")
    func merges() throws {
        let replicas = [try ReleasedStateTests.replica(0), try ReleasedStateTests.replica(1)]
        replicas[0].meet(replicas[1].id)
        replicas[1].meet(replicas[0].id)
        replicas.carryMessages(seconds: 3)
        #expect(ReleasedStateTests.answer(replicas[1], "INCR counter") == ":44")
        #expect(ReleasedStateTests.answer(replicas[0], "HINCRBY hash n 1") == ":13")
        replicas.carryMessages(seconds: 2)
        for replica in replicas {
            #expect(ReleasedStateTests.answer(replica, "GET counter") == "44")
            #expect(ReleasedStateTests.answer(replica, "GET after") == "snapshot")
        }
        #expect(replicas[0].keyspaceDigest == replicas[1].keyspaceDigest)
        #expect(replicas[0].stateHash == replicas[1].stateHash)
    }
}
