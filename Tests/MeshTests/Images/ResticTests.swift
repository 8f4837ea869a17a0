// `backup:`, by restic into a folder.

import Foundation
import Testing

@Suite("Backups by restic", .timeLimit(.minutes(10)))
struct ResticTests {
    private static let slow = Duration.seconds(120)

    @Test(
        "a lone host backs up by itself, says so in mesh check, and the password alone restores on a new host"
    )
    func restored() async throws {
        try Skip.unlessInstalled("restic")
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            func type(_ words: String..., state: String? = nil, password: String = "") async throws -> Outcome
            {
                let variables = ["MESH_STATE_DIR": state ?? mesh.state, "RESTIC_PASSWORD": password]
                return try await mesh.start(["mesh"] + words, as: words[0], environment: variables).outcome(
                    within: Self.slow)
            }
            func finding() async throws -> JSON? {
                try JSON(parsing: try await type("check", "--json").output)["findings"].list.first {
                    $0["subject"].text == "backups"
                }
            }
            let (out, repository) = (mesh.makeFolder("out"), mesh.work + "/repository")
            func file(_ password: String) throws -> String {
                try mesh.write(
                    """
                    name: bank
                    services:
                      ledger:
                        image: ledger
                        command: [sh, /ledger]
                        volumes: [data:/data, notes:/srv, "\(out):/out"]
                        x-mesh:
                          backup: {to: \(repository), password: "\(password)", before: "echo dumped >/srv/dump"}
                    volumes: {data: {}, notes: {}}

                    """, to: "compose.yaml")
            }
            #expect(try await type("image", "import", try await Ledger.image(mesh), "ledger").isSuccess)
            let refused = try await type("apply", try file(""))
            #expect(!refused.isSuccess && refused.error.contains("backup has no password"), "\(refused)")
            let applied = try await type("apply", try file("right"))
            try #require(applied.isSuccess, "\(applied)")
            try await eventually("a backup, and its trial", within: Self.slow) {
                try await Task.sleep(for: .seconds(1))
                return try await finding()?["text"].text?.contains("never") == false
            }
            let before = Ledger.acknowledged(in: out).count
            let made = try await type("volume", "backup", "bank/data")
            #expect(made.output == "bank/data: is backed up\n", "\(made)")

            #expect(try await type("apply", try file("wrong")).isSuccess)
            #expect(try await type("volume", "backup", "bank/data").error.contains("wrong password"))
            #expect(try await finding()?["state"].text == "bad")
            #expect(try await type("rm", "bank/ledger").isSuccess)

            let new = mesh.makeFolder("new", mode: 0o700)
            let words = try await type(
                "volume", "restore", "--backup", "bank/data", repository, state: new, password: "right")
            try #require(words.output.contains("bank/notes: is as it was backed up"), "\(words)")
            #expect(
                try String(contentsOfFile: new + "/volumes/bank/notes/dump", encoding: .utf8) == "dumped\n")
            #expect(try await type("volume", "backup", "bank/data", "data.tar", state: new).isSuccess)
            #expect(try await Ledger.rows(inBackup: "data.tar", mesh) >= before)
            _ = try await mesh.host("mesh-launch", "--inside-ids", "rm", "-rf", mesh.state + "/volumes", new)
        }
    }
}
