// A host is written into a file, and made again on another machine.

import Foundation
import Testing

@Suite("Backup of a host", .timeLimit(.minutes(10)))
struct HostBackupTests {
    @Test(
        "the only manager is restored at another address, with its work and its data, and not beside the original"
    )
    func restored() async throws {
        try await LocalNetwork.with("a", "b", "spare") { hosts in
            let (a, b, spare) = (hosts[0], hosts[1], hosts[2])
            try a.meet("listen: [\"10.79.0.1:7400\"]\n")
            try await b.does(["join", "--host", "b", try await a.invite("--may-run", "*")])
            let name = try await a.ownName()
            try await a.does(["apply", try a.sleeper("w1", "hosts: [\(name)]")])
            try await a.does(["lock", "w9", "--ttl", "1h"])
            let secret = String(repeating: "the order of a customer\n", count: 100_000)
            try a.mesh.write(secret, to: a.mesh.state + "/volumes/shop/data/orders.log")
            let right = ["--passphrase-file", try a.mesh.write("correct horse battery\n", to: "right")]
            let wrong = ["--passphrase-file", try a.mesh.write("short\n", to: "wrong")]
            let file = a.mesh.work + "/a.backup"
            func refusal(_ host: Host, _ words: [String]) async throws -> String {
                let outcome = try await host.start(["mesh", "hosts"] + words, as: words[0]).outcome()
                return outcome.isSuccess ? "" : outcome.error
            }
            #expect(try await refusal(a, ["backup", file] + wrong).contains("use 12 or more"))
            try await a.does(["hosts", "backup", file] + right)
            let bytes = try #require(FileManager.default.contents(atPath: file))
            #expect(bytes.count > secret.count && bytes.range(of: Data("customer".utf8)) == nil)

            #expect(try await refusal(spare, ["restore", file] + wrong).contains("doesn't open"))
            #expect(
                try await refusal(spare, ["restore", file] + right).contains("still runs, at 10.79.0.1:7400"))
            #expect(try await refusal(b, ["restore", file] + right).contains("mesh is in use here"))
            await a.stopHard()
            // Without its last piece, which is empty.
            try bytes.dropLast(20).write(to: URL(filePath: file + ".short"))
            #expect(try await refusal(spare, ["restore", file + ".short"] + right).contains("cut short"))
            #expect(!FileManager.default.fileExists(atPath: spare.mesh.state + "/trust"))

            #expect(
                try await spare.does(["hosts", "restore", file] + right).contains(
                    "this machine is \(name) in"))
            #expect(
                try String(
                    contentsOfFile: spare.mesh.state + "/volumes/shop/data/orders.log", encoding: .utf8)
                    == secret)
            #expect(try await spare.does(["policy", "show"]).contains("w9"))
            try await eventually("w1 to run on the spare machine") {
                try await spare.mesh("status").output.contains("default/w1")
            }
            try await spare.does(["apply", try spare.sleeper("w2", "hosts: [b]")])
            try await eventually("w2 to run on b") { try await b.places("w2") == ["b"] }
            _ = try await spare.invite()
        }
    }
}
