// `backup:`, by restic into a directory and to another host.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Backups by restic", .scheduled(.long))
struct ResticTests {
    private static let slow = Duration.seconds(180)

    /// A service that doesn't start on a poisoned dump.
    private func compose(_ mesh: Mesh, runs program: String, volumes: String = "", backup: String) throws
        -> String
    {
        try mesh.write(
            """
            name: bank
            services:
              ledger:
                image: ledger
                command: [sh, -c, "[ x$$(cat /srv/dump) = xpoison ] && echo poisoned && exit 3; \(program)"]
                volumes: [data:/data, notes:/srv\(volumes)]
                healthcheck: {test: [CMD, sh, -c, "[ x$$(cat /srv/dump) != xpoison ] && [ -e /data/db ] || [ -e /live ]"]}
                stop_signal: SIGKILL
                x-mesh:
                  backup: {\(backup)}
                  shared: [\(volumes.isEmpty ? "" : "/out")]
            volumes: {data: {}, notes: {}}

            """, to: "compose.yaml")
    }

    private func printedKey(_ applied: Outcome) -> String? {
        applied.error.split(whereSeparator: \.isWhitespace).first { $0.hasPrefix("RESTIC_PASSWORD=") }
            .map { String($0.dropFirst(16)) }
    }

    private func finding(_ check: Outcome) throws -> JSON? {
        try JSON(parsing: check.output)["findings"].list.first { $0["subject"].text == "backups" }
    }

    private func names(_ directory: String) -> [String] {
        (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
    }

    @Test(
        "an ordinary user's single host makes and verifies backups, reports failures, and restores with the printed key"
    )
    func restored() async throws {
        try Skip.unlessInstalled("restic")
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            func type(_ words: String..., with variables: [String: String] = [:]) async throws -> Outcome {
                try await mesh.start(["mesh"] + words, as: words[0], environment: variables).outcome(
                    within: Self.slow)
            }
            let out = mesh.makeDirectory("out")
            let repository = mesh.work + "/repository"
            func apply(_ more: String, to place: String? = nil) async throws -> Outcome {
                let file = try compose(
                    mesh, runs: "exec sh /ledger", volumes: ", \"\(out):/out\"",
                    backup: "to: \(place ?? repository), \(more)")
                let applied = try await type("apply", file)
                try #require(applied.isSuccess, "\(applied)")
                return applied
            }
            #expect(
                try await type("image", "import", try await Ledger.image(mesh, rests: true), "ledger")
                    .isSuccess)
            let key = try #require(
                printedKey(try await apply("keep: 1, before: 'echo >/live; echo poison >/srv/dump'")))
            let failed = try await awaited("the trial to fail", within: Self.slow) { () -> JSON? in
                try await Task.sleep(for: .seconds(1))
                return try finding(try await type("check", "--json")).flatMap {
                    $0["state"].text == "bad" ? $0 : nil
                }
            }
            #expect(
                failed["fix"].text?.contains("failed to start from its backup: poisoned") == true, "\(failed)"
            )
            #expect(failed["text"].text?.hasSuffix("startup tested never") == true, "\(failed)")

            #expect(printedKey(try await apply("keep: 1, before: 'echo dumped >/srv/dump'")) == nil)
            let before = Ledger.acknowledged(in: out).count
            let made = try await type("volume", "backup", "bank/data")
            #expect(made.output == "bank/data: backed up to its configured repository\n", "\(made)")
            let well = try #require(try finding(try await type("check", "--json")))
            #expect(well["state"].text == "ok" && well["text"].text?.contains("never") == false, "\(well)")
            #expect(names(repository + "/snapshots").count == 1)
            // A trial that wrote to the host's directory would repeat a number.
            let numbers = Ledger.acknowledged(in: out)
            #expect(zip(numbers, numbers.dropFirst()).allSatisfy { $0 < $1 })

            let bare = try await mesh.host(
                "sh", "-c", "PATH=$(dirname $(command -v mesh)) mesh volume backup bank/data")
            #expect(bare.error.contains("as root: apt install restic"), "\(bare)")
            _ = try await apply("password: wrong")
            #expect(try await type("volume", "backup", "bank/data").error.contains("wrong password"))
            #expect(try finding(try await type("check", "--json"))?["state"].text == "bad")
            _ = try await apply("password: wrong", to: "/usr/mesh-test/backups")
            #expect(try await type("volume", "backup", "bank/data").error.contains("as root: install -d -o "))
            #expect(try await type("rm", "bank/ledger").isSuccess)

            let new = mesh.makeDirectory("new", mode: 0o700)
            let variables = ["MESH_STATE_DIR": new, "RESTIC_PASSWORD": key]
            let words = try await type(
                "volume", "restore", "--backup", "bank/data", repository, with: variables)
            try #require(words.output.contains("bank/notes: restored from a backup"), "\(words)")
            #expect(
                try String(contentsOfFile: new + "/volumes/bank/notes/dump", encoding: .utf8) == "dumped\n")
            #expect(try await type("volume", "backup", "bank/data", "data.tar", with: variables).isSuccess)
            #expect(try await Ledger.rows(inBackup: "data.tar", mesh) >= before)
            _ = try await mesh.host("mesh-launch", "--inside-ids", "rm", "-rf", mesh.state + "/volumes", new)
        }
    }

    // MARK: Another host

    private func type(_ host: Host, _ words: String..., key: String = "") async throws -> Outcome {
        try await host.start(["env", "RESTIC_PASSWORD=\(key)", "mesh"] + words, as: words[0]).outcome(
            within: Self.slow)
    }

    /// Each start adds a line to /data/db.
    private func quiet(on host: Host, to place: String) throws -> String {
        try compose(
            host.mesh, runs: "echo started >>/data/db; exec sleep infinity",
            backup: "to: '\(place)', trial: files")
    }

    private func starts(on host: Host) -> Int {
        let text = try? String(contentsOfFile: host.mesh.state + "/volumes/bank/data/db", encoding: .utf8)
        return text?.count(where: \.isNewline) ?? 0
    }

    private func addNoise(megabytes: Int, on host: Host) async throws {
        let file = host.mesh.state + "/volumes/bank/data/noise"
        try await host.succeed(["sh", "-c", "head -c \(megabytes)M /dev/urandom >\(file)"])
    }

    private func mountSmallDisk(at directory: String, on host: Host) async throws {
        try await host.succeed(["mkdir", "-p", "-m", "700", host.mesh.state, directory])
        try await host.succeed(["mount", "-t", "tmpfs", "-o", "size=12m,mode=700", "mesh-test", directory])
    }

    @Test(
        "backups on a host without their key survive a full disk, a partition and the first host's loss, also in a new domain"
    )
    func anotherHost() async throws {
        try Skip.unlessInstalled("restic", "tc")
        let data = DataTests()
        try await LocalNetwork.with("a", "b", "guest", "new") { hosts in
            let (a, b, guest) = (hosts[0], hosts[1], hosts[2])
            let disk = guest.mesh.state + "/volumes"
            try await mountSmallDisk(at: disk, on: guest)
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let image = try await Ledger.image(a.mesh, rests: true)
            for host in [a, b, hosts[3]] {
                try await data.succeed(host, "image", "import", host.receive(image), "ledger")
            }
            let applied = try await type(a, "apply", "--invite", "1", try quiet(on: a, to: "host:guest"))
            let key = try #require(printedKey(applied), "\(applied)")
            let code = try #require(
                applied.output.split(whereSeparator: \.isWhitespace).max { $0.count < $1.count })
            try await data.succeed(b, "join", "--host", "b", String(code))
            try await data.join([guest], to: a, mayRun: "other/*")
            let first = try await data.ownName(a)
            try await eventually("a backup", within: Self.slow) {
                try await Task.sleep(for: .seconds(1))
                return try finding(try await type(a, "check", "--json"))?["state"].text == "ok"
            }
            try await eventually("the key on b", within: Self.slow) {
                names(b.mesh.state + "/volumes/.keys/bank").contains {
                    !$0.contains("-") && !$0.contains(".")
                }
            }
            let search = try await guest.start(["grep", "-rlsF", key, guest.mesh.state], as: "grep").outcome()
            #expect(search.output.isEmpty, "\(search)")
            let refused = try await type(guest, "volume", "restore", "--backup", "bank/data")
            #expect(refused.error.contains("this host lacks the backup key"), "\(refused)")
            let repository = "\(disk)/.backups/bank/\(try #require(names(disk + "/.backups/bank").first))"

            try await addNoise(megabytes: 14, on: a)
            let full = try await type(a, "volume", "backup", "bank/data")
            #expect(
                full.ending == .exited(1) && full.error.contains("guest: not enough disk space: "), "\(full)")

            // The next backup would take minutes, and is cut once it has its lock.
            let locks = names(repository + "/locks")
            let limit = ["tbf", "rate", "1mbit", "burst", "32k", "latency", "100ms"]
            try await a.succeed(["tc", "-n", a.network, "qdisc", "add", "dev", "eth0", "root"] + limit)
            let backup = try a.start(["mesh", "volume", "backup", "bank/data"], as: "cut")
            try await eventually("a lock", within: Self.slow) {
                !names(repository + "/locks").allSatisfy(locks.contains)
            }
            try await a.cutOff()
            let cut = try await backup.outcome(within: Self.slow)
            #expect(
                cut.ending == .exited(1) && cut.error.contains("guest"), "\(cut)")
            await a.kill()

            try await eventually("the loss to be told") {
                try await b.mesh("ps").output.contains("bank/ledger waits")
            }
            #expect(try await type(b, "hosts", "remove", first).output.contains("bank/ledger waits"))
            let wrong = try await type(b, "volume", "restore", "--backup", "bank/data", key: "wrong")
            #expect(wrong.error.contains("use a different key"), "\(wrong)")
            let restored = try await type(b, "volume", "restore", "--backup", "bank/data", key: key)
            #expect(restored.error.contains("bank/ledger starts with the restored data on b"), "\(restored)")
            try await eventually("the service on b", within: Self.slow) { starts(on: b) == 2 }
            // The small disk moves to the new host.
            let moved = hosts[3].mesh.makeDirectory("disk")
            try await hosts[3].succeed(["mount", "--bind", disk, moved])
            defer { umount2(moved, Int32(MNT_DETACH)) }
            try await beginAgain(on: hosts[3], from: moved + repository.dropFirst(disk.count), key: key)
        }
    }

    /// A host of no domain restores from the directory, and goes on with backups into it until the disk is full.
    private func beginAgain(on host: Host, from repository: String, key: String) async throws {
        let restored = try await type(
            host, "volume", "restore", "--backup", "bank/data", repository, key: key)
        try #require(restored.isSuccess, "\(restored)")
        let applied = try await type(host, "apply", try quiet(on: host, to: repository))
        #expect(applied.isSuccess && printedKey(applied) == nil, "\(applied)")
        try await eventually("the service in the new domain", within: Self.slow) { starts(on: host) == 2 }
        try await addNoise(megabytes: 14, on: host)
        let full = try await type(host, "volume", "backup", "bank/data")
        #expect(full.ending == .exited(1) && full.error.contains("is too full for the backup"), "\(full)")
        let check = [
            "env", "RESTIC_PASSWORD=\(key)", "restic", "--no-cache", "--no-lock", "-r", repository, "check",
            "--read-data",
        ]
        // The host would otherwise retry the backup during the check.
        await host.stopHard()
        try await host.succeed(check)
    }
}
