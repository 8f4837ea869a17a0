// A host is written into a file, and made again on another machine.

import Foundation
import Testing

@testable import Harness

@Suite("Backup of a host", .scheduled(.long))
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

            for host in [b, spare] {
                for path in [file, right[1], wrong[1]] { try await host.receive(path) }
            }
            #expect(try await refusal(spare, ["restore", file] + wrong).contains("cannot decrypt"))
            #expect(
                try await refusal(spare, ["restore", file] + right).contains(
                    "is still running at 10.79.0.1:7400"))
            #expect(try await refusal(b, ["restore", file] + right).contains("mesh is in use here"))
            await a.stopHard()
            // Without its last piece, which is empty.
            try bytes.dropLast(20).write(to: URL(filePath: spare.outside(file + ".short")))
            #expect(try await refusal(spare, ["restore", file + ".short"] + right).contains("truncated"))
            #expect(!FileManager.default.fileExists(atPath: spare.mesh.state + "/trust"))

            #expect(
                try await spare.does(["hosts", "restore", file] + right).contains(
                    "restored host \(name) of"))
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

            // The original starts after all.
            _ = try a.start(["mesh-runner", "--detach"], as: "runner")
            try await eventually("the original to stand down", within: .seconds(90)) {
                let running = try await a.mesh("status").output
                return try await a.mesh("check").output.contains("restored from its backup")
                    && !running.contains("default/w1") && !running.contains("mesh/hosts")
            }
            let refused = try await a.mesh("apply", try a.sleeper("w3"))
            #expect(!refused.isSuccess && refused.error.contains("mesh join --leave"), "\(refused)")
            try await eventually("w4 to run on the spare machine", within: .seconds(90)) {
                _ = try await spare.mesh("apply", try spare.sleeper("w4", "hosts: [\(name)]"))
                return try await b.places("w4") == [name]
            }
            await a.stopHard()
        }
    }

    @Test("a service whose bind is missing on a restored host doesn't start on a new directory by itself")
    func missingBind() async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try await site.apply(
                "x-mesh: {backup: {to: \(try NetworkShare.directory())/all, trial: files}}\n"
                    + "services:\n  db: {\(DataHosts.idle), volumes: ['./data:/db']}", on: a)
            try await site.inside("db", "echo 1 >/db/rows", from: a)
            try await site.type(a, "volume", "backup", "./data")
            try await site.shell(
                a, "echo a long passphrase >phrase; mesh hosts backup saved --passphrase-file phrase")
            await a.stopHard()
            try await site.shell(
                a, "rm -rf data \(a.mesh.state)/*; mesh hosts restore saved --passphrase-file phrase")
            _ = try await site.screen(a, with: "is missing")
            try await site.shell(a, "mkdir data; touch data/config")
            _ = try await site.screen(a, with: "is not the directory")
            try await site.type(a, "volume", "restore", "--backup", "p")
            try await eventually("the restored rows", within: DataHosts.slow) {
                try await site.outcome(a, ["exec", "p/db", "busybox", "cat", "/db/rows"]).output == "1\n"
            }
            await a.stopHard()
        }
    }

    @Test("a database that writes without rest starts whole from a host's backup")
    func database() async throws {
        try await LocalNetwork.with("a", "spare") { hosts in
            let a = hosts[0]
            let spare = hosts[1]
            let out = a.mesh.makeDirectory("out")
            try await a.does(["image", "import", try await Ledger.image(a.mesh), "ledger"])
            let options = ["--image", "ledger", "--volume", "data:/data", "--volume", "\(out):/out"]
            let ledger = try a.launch("ledger", options, ["sh", "/ledger"])
            try await eventually("rows", within: .seconds(90)) { Ledger.acknowledged(in: out).count > 2 }
            let acknowledged = Ledger.acknowledged(in: out).last ?? 0
            let file = a.mesh.work + "/a.backup"
            let words = [
                file, "--passphrase-file", try a.mesh.write("correct horse battery\n", to: "phrase"),
            ]
            // A busy machine may give no pause that is short enough, and the command then warns.
            try await eventually("a backup without a warning", within: .seconds(180)) {
                let backup = try await a.start(["mesh", "hosts", "backup"] + words, as: "backup").outcome()
                return backup.isSuccess && backup.error.isEmpty
            }
            _ = try await ledger.end()
            for path in [file, words[2]] { try await spare.receive(path) }
            try await spare.does(["hosts", "restore"] + words)
            try await spare.does(["volume", "backup", "data", file + ".tar"])
            #expect(try await Ledger.rows(inBackup: spare.outside(file + ".tar"), spare.mesh) >= acknowledged)
            await spare.stopHard()
        }
    }
}
