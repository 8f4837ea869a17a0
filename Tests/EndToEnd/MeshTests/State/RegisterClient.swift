// Clients of a strong state that write down what they ask and are answered, and the history that comes of it.

import Foundation
import Histories
import Testing

@testable import Harness

/// A program behind one replica. It reads, writes and swaps four registers, one after the other, until its input ends.
final class RegisterClient {
    private static let source = """
        import random, select, socket, sys, time

        number, random_, link, made = int(sys.argv[1]), random.Random(int(sys.argv[1])), None, 0
        swap = "local f = redis.call('get', KEYS[1]) or '0' if f == ARGV[1] then redis.call('set', KEYS[1], ARGV[2]) end return f"
        seen = ["0"] * 4

        def ask(*words):
            link.sendall(b"*%d\\r\\n" % len(words) + b"".join(b"$%d\\r\\n%s\\r\\n" % (len(w), w.encode()) for w in words))
            line = reader.readline()
            if line[:1] == b"$" and line != b"$-1\\r\\n":
                return reader.read(int(line[1:]) + 2)[:-2].decode()
            # Whether a write with such an answer has happened isn't known.
            if not line.endswith(b"\\r\\n") or line[:1] == b"-":
                raise OSError(line)
            return "0"

        while not select.select([sys.stdin], [], [], random_.random() * 0.02)[0]:
            try:
                if link is None:
                    link = socket.create_connection(("state.mesh", 6379), 5)
                    reader = link.makefile("rb")
            except OSError:
                continue
            try:
                voters = [line for line in ask("INFO", "raft").split("\\r\\n") if line.startswith("raft_voters:")]
                print("voters", voters[0].count(",") + 1, flush=True)
            except OSError:
                link.close()
                link = None
                continue
            register, kind = random_.randrange(4), random_.choice("rrrwws")
            key, made = "register-%d" % register, made + 1
            value = str(number * 1000000 + made)
            print("call", time.monotonic_ns(), register, kind, seen[register], value, flush=True)
            try:
                if kind == "r":
                    seen[register] = ask("GET", key)
                elif kind == "w":
                    ask("SET", key, value)
                    seen[register] = value
                else:
                    seen[register] = ask("EVAL", swap, "1", key, seen[register], value)
                print("end", time.monotonic_ns(), seen[register], flush=True)
            except OSError:
                link.close()
                link = None
        """

    let running: Running
    private let input: FileHandle

    init(_ number: Int, on mesh: Mesh, behind entry: [String] = [], options: [String] = []) throws {
        let pipe = Pipe()
        let launch = ["mesh-launch", "--name", "app", "--consistency", "strong", "--join"] + options
        let words = entry + launch
        running = try mesh.start(
            words + ["--"] + mesh.python("registers", RegisterClient.source, String(number)),
            as: "client\(number)", input: pipe.fileHandleForReading.fileDescriptor)
        try pipe.fileHandleForReading.close()
        input = pipe.fileHandleForWriting
    }

    /// The number of answered requests.
    var answered: Int { running.output.split(separator: "\n").count { $0.hasPrefix("end") } }

    /// How many replicas vote, as this one knew last.
    var voters: Int {
        let last = running.output.split(separator: "\n").last { $0.hasPrefix("voters ") }
        return last.flatMap { Int($0.dropFirst("voters ".count)) } ?? 0
    }

    func end() async throws {
        try input.close()
        let outcome = try await running.outcome()
        #expect(outcome.isSuccess, "\(outcome.ending) \(outcome.error)")
    }

    /// - Returns: the combined history of all clients.
    static func history(of clients: [RegisterClient]) throws -> RegisterHistory {
        var events: [(time: Int, client: Int, words: [Substring])] = []
        for (index, client) in clients.enumerated() {
            for line in client.running.output.split(separator: "\n") {
                let words = line.split(separator: " ")
                // A client that was killed may have left half a line.
                guard words.count == (words.first == "call" ? 6 : 3), let time = Int(words[1]) else {
                    continue
                }
                events.append((time, index, words))
            }
        }
        events.sort { ($0.time, $0.words[0]) < ($1.time, $1.words[0]) }
        var history = RegisterHistory()
        var open: [Int: (operation: Int, action: RegisterAction)] = [:]
        for event in events {
            let words = event.words
            if words[0] == "call" {
                let seen = try #require(UInt32(words[4]))
                let value = try #require(UInt32(words[5]))
                let action: RegisterAction =
                    switch words[3] {
                    case "r": .read(0)
                    case "w": .write(value)
                    default: .swap(from: seen, to: value, found: seen)
                    }
                open[event.client] = (history.call(try #require(Int(words[2])), action), action)
            } else if let (operation, action) = open.removeValue(forKey: event.client) {
                let value = try #require(UInt32(words[2]))
                switch action {
                case .read: history.end(operation, .read(value))
                case .write: history.end(operation, action)
                case .swap(let from, let to, _):
                    history.end(operation, .swap(from: from, to: to, found: value))
                }
            }
        }
        return history
    }
}
