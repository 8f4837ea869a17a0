// Several services that back up to one place, and places that are damaged or gone.

import Foundation
import Testing

@testable import Harness

@Suite("Places of backups", .scheduled(.long))
struct SharedPlaceTests {
    private static let slow = Duration.seconds(180)

    private func importImage(on host: Host) async throws {
        try Skip.unlessInstalled("restic")
        let image = try await ImageMaker(mesh: host.mesh).make("box", ["sh", "busybox"])
        try await host.type("image", "import", image, "box")
    }

    /// Each service writes its name into its own volume.
    ///
    /// - Returns: the keys that were printed.
    @discardableResult
    private func apply(_ services: KeyValuePairs<String, String>, on host: Host) async throws -> [String] {
        let lines = services.map { name, settings in
            "  \(name): {image: box, command: [sh, -c, 'echo \(name) >/data/name; exec busybox sleep infinity'],"
                + " stop_signal: SIGKILL, volumes: [\(name):/data], x-mesh: {\(settings)}}\n"
        }
        let volumes = services.map { "\($0.key): {}" }.joined(separator: ", ")
        try host.mesh.write(
            "name: p\nvolumes: {\(volumes)}\nservices:\n" + lines.joined(), to: "compose.yaml")
        let applied = try await type(host, "apply")
        try #require(applied.isSuccess, "\(applied)")
        return applied.error.matches(of: /RESTIC_PASSWORD=(\S+)/).map { String($0.output.1) }
    }

    private func type(_ host: Host, _ words: String...) async throws -> Outcome {
        // A variable of the user's shell must not replace mesh's key.
        try await host.start(
            ["mesh"] + words, as: words[0], environment: ["RESTIC_PASSWORD_FILE": "/etc/passwd"]
        )
        .outcome(within: Self.slow)
    }

    private func findings(on host: Host) async throws -> [JSON] {
        try JSON(parsing: try await host.mesh("check", "--json").output)["findings"].list.filter {
            $0["subject"].text == "backups"
        }
    }

    private func awaitStates(_ states: [String], on host: Host) async throws {
        var found: [JSON] = []
        try await eventually("the backups to be \(states): \(found)", within: Self.slow) {
            try await Task.sleep(for: .seconds(1))
            found = try await findings(on: host)
            return found.compactMap { $0["state"].text }.sorted() == states
        }
    }

    private func restic(_ script: String, at place: String, key: String, _ host: Host) async throws -> Outcome
    {
        let start =
            "set -e; export RESTIC_REPOSITORY=\(place) RESTIC_PASSWORD=\(key); R='restic --no-cache --no-lock -q'; "
        return try await host.mesh.host("sh", "-c", start + script, within: Self.slow)
    }

    private func expectReadable(_ names: [String], at place: String, key: String, _ host: Host) async throws {
        let dumps = names.map { "$R dump --tag p/\($0) latest /\($0)/name" }.joined(separator: "; ")
        let read = try await restic(dumps, at: place, key: key, host)
        #expect(read.line == names.joined(separator: "\n"), "\(read)")
    }

    private func keyFiles(_ directory: String) -> Int {
        (try? FileManager.default.contentsOfDirectory(atPath: directory))?.count ?? 0
    }

    @Test(
        "three services on two hosts make one repository with one key, and back up into it at the same time")
    func together() async throws {
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let place = try NetworkShare.directory() + "/backups"
            try await importImage(on: a)
            try await DataTests().join([b], to: a)
            let backup = "independent: true, backup: {to: \(place), keep: 1}"
            let keys = try await apply(
                [
                    "one": "hosts: [a], \(backup)", "two": "hosts: [a], \(backup)",
                    "three": "hosts: [b], \(backup)",
                ], on: a)
            try #require(keys.count == 1, "\(keys)")
            try await awaitStates(["ok", "ok", "ok"], on: a)
            for _ in 0..<2 {
                let runs = try [(a, "p/one"), (a, "p/two"), (b, "p/three")].map {
                    try $0.start(["mesh", "volume", "backup", $1], as: "backup")
                }
                for run in runs {
                    let outcome = try await run.outcome(within: Self.slow)
                    #expect(outcome.isSuccess, "\(outcome)")
                }
            }
            #expect(keyFiles(place + "/keys") == 1)
            try await expectReadable(["one", "two", "three"], at: place, key: keys[0], a)
        }
    }

    @Test("a backup that lacks a new volume isn't ok, and the next one comes at once")
    func addedVolume() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try await importImage(on: a)
            try await apply(["one": "backup: {to: /srv/backups, password: pw}"], on: a)
            try await awaitStates(["ok"], on: a)
            let change = "s|one:/data|&, two:/more|; s|^volumes: {|&two: {}, |"
            try await a.succeed(["sed", "-i", change, a.mesh.work + "/compose.yaml"])
            try #require(try await type(a, "apply").isSuccess)
            try await awaitStates(["ok"], on: a)
            let listed = try await restic(
                "$R ls --tag p/two latest", at: a.outside("/srv/backups"), key: "pw", a)
            #expect(listed.output.contains("/two"), "\(listed)")
            await a.stopHard()
        }
    }

    @Test(
        "a repository that has vanished or was replaced is a failure, also on the next home, until a person accepts it"
    )
    func vanished() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let place = "/mnt/disk/backups"
            try await importImage(on: a)
            try await apply(["one": "backup: {to: \(place), password: pw}"], on: a)
            try await awaitStates(["ok"], on: a)
            // The first backup is ok before its trial has ended. A second one waits for that.
            #expect(try await type(a, "volume", "backup", "p/one").isSuccess)
            // A restored volume still knows its repository.
            for words in [
                ["stop", "p/one"], ["volume", "restore", "--backup", "p/one"], ["restart", "p/one"],
            ] {
                let outcome = try await a.start(["mesh"] + words, as: words[0]).outcome(within: Self.slow)
                try #require(outcome.isSuccess, "\(outcome)")
            }
            #expect(try await type(a, "volume", "backup", "p/one").isSuccess)
            try await a.succeed(["mv", a.outside("/mnt/disk"), a.outside("/mnt/away")])
            #expect(try await findings(on: a).first?["fix"].text?.contains("\(place) is missing") == true)
            let gone = try await type(a, "volume", "backup", "p/one")
            #expect(gone.ending == .exited(1) && gone.error.contains("--new-repository p/one"), "\(gone)")
            #expect(!FileManager.default.fileExists(atPath: a.outside("/mnt/disk")))

            #expect(try await restic("$R init", at: a.outside(place), key: "pw", a).isSuccess)
            #expect(
                try await type(a, "volume", "backup", "p/one").error.contains(
                    "is not the one that holds the earlier backups"))
            try await a.succeed(["rm", "-r", a.outside("/mnt/disk")])
            #expect(try await findings(on: a).first?["fix"].text?.contains("\(place) is missing") == true)
            try await a.succeed(["mv", a.outside("/mnt/away"), a.outside("/mnt/disk")])
            #expect(try await type(a, "volume", "backup", "p/one").isSuccess)

            try await DataTests().join([b], to: a)
            var seen = ""
            try await eventually("the work of a to be work of the domain: \(seen)", within: Self.slow) {
                if try await DataTests().volumes(b).contains(where: { $0["volume"].text == "p/one" }) {
                    return true
                }
                seen = try await "\(a.mesh("ps", "--wide")) \(b.mesh("ps", "--wide"))".replacing(
                    "\n", with: " | ")
                try await Task.sleep(for: .seconds(1))
                return false
            }
            let moved = try await type(a, "volume", "move", "p/one", "b")
            try #require(moved.isSuccess, "\(moved)")
            try await awaitStates(["bad"], on: a)
            #expect(try await findings(on: a).first?["fix"].text?.contains("is missing on b") == true)
            #expect(!FileManager.default.fileExists(atPath: b.outside("/mnt/disk")))
            let accepted = try await type(b, "volume", "backup", "--new-repository", "p/one")
            #expect(accepted.isSuccess, "\(accepted)")
            try await awaitStates(["ok"], on: a)
            try await expectReadable(["one"], at: b.outside(place), key: "pw", b)
        }
    }

    @Test(
        "a second master key is moved aside, in a directory and on another host, and a person's own key stays",
        arguments: [false, true])
    func damaged(isOnOtherHost: Bool) async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await importImage(on: a)
            try await DataTests().join([b], to: a)
            let target = isOnOtherHost ? "host:b" : "/srv/backups"
            try await apply(["one": "hosts: [a], backup: {to: '\(target)', password: pw}"], on: a)
            try await awaitStates(["ok"], on: a)
            let held = b.mesh.state + "/volumes/.backups/p/"
            let place =
                isOnOtherHost
                ? held + (try FileManager.default.contentsOfDirectory(atPath: held)[0]) : a.outside(target)
            // A second, simultaneous `restic init` does the same damage.
            let damage = """
                echo mine >mine; restic --no-cache -q key add --new-password-file mine
                for other in first second; do $R init -r $other; cp $other/keys/* \(place)/keys; done
                """
            try await eventually("the damage", within: Self.slow) {
                try await restic(damage, at: place, key: "pw", a).isSuccess
            }
            let mended = try await type(a, "volume", "backup", "p/one")
            #expect(mended.isSuccess, "\(mended)")
            #expect(keyFiles(place + "/keys") == 2 && keyFiles(place + "/keys-aside") == 2)
            for key in ["pw", "mine"] { try await expectReadable(["one"], at: place, key: key, a) }
        }
    }

    @Test(
        "a backup under a superseded master key is set aside whole, and a damaged file isn't mistaken for part of it",
        arguments: ["pw", "another"])
    func foreignBackup(password: String) async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try await importImage(on: a)
            let place = a.outside("/srv/backups")
            // The lock stays, since restic is killed.
            let damage = """
                echo kept >file; $R init; $R backup --tag own file
                export RESTIC_REPOSITORY=lost RESTIC_PASSWORD=\(password)
                $R init; $R backup file
                mkfifo never; restic --no-cache -q backup --stdin <>never &
                until ls lost/locks | grep -qx '[0-9a-f]*'; do sleep 0.1; done; kill -KILL $!
                cp -r \(place)/index sound; for index in \(place)/index/*; do echo >>$index; done
                cp -r lost/keys lost/data lost/index lost/snapshots lost/locks \(place)
                """
            let damaged = try await restic(damage, at: place, key: "pw", a)
            try #require(damaged.isSuccess, "\(damaged)")
            try await apply(["one": "backup: {to: /srv/backups, password: pw}"], on: a)
            try await awaitStates(["bad"], on: a)
            #expect(try await findings(on: a).first?["fix"].text?.contains("is damaged") == true)
            #expect(
                try !FileManager.default.contentsOfDirectory(atPath: place).contains {
                    $0.hasSuffix("-aside")
                })

            try await a.succeed(["cp", "-rT", "sound", place + "/index"])
            let mended = try await type(a, "volume", "backup", "p/one")
            #expect(mended.isSuccess, "\(mended)")
            try await expectReadable(["one"], at: place, key: "pw", a)
            let comparison = """
                $R check --read-data >&2; $R dump --tag own latest /file
                mkdir packs; cp lost/data/*/* packs; diff -r packs \(place)/data-aside
                for kind in index snapshots locks; do diff -r lost/$kind \(place)/$kind-aside; done
                """
            let compared = try await restic(comparison, at: place, key: "pw", a)
            #expect(compared.isSuccess && compared.line == "kept", "\(compared)")
            await a.stopHard()
        }
    }

    @Test("a backup that 0.2.0 has on record and that the repository lacks is made again after the upgrade")
    func missingBackupOfRelease() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let place = hosts[0].outside("/srv/backups")
            try await a.installSecondRelease()
            try await importImage(on: a)
            try await apply(["one": "backup: {to: /srv/backups, password: pw}"], on: a)
            try await awaitStates(["ok"], on: a)
            // This command waits for the scheduled backup's end.
            try await a.type("volume", "backup", "p/one")
            try await a.succeed(["sh", "-c", "rm $0/snapshots/*", place])
            try await a.upgrade()
            try await eventually("a new backup", within: Self.slow) {
                try await restic("$R dump --tag p/one latest /one/name", at: place, key: "pw", a).line
                    == "one"
            }
            await a.stopHard()
        }
    }

    @Test("after an upgrade both keys that 0.2.0 has printed for one place open both backups")
    func twoKeysOfRelease() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let backup = "backup: {to: /srv/backups}"
            try await a.installSecondRelease()
            try await importImage(on: a)
            // In sequence, since the release may otherwise make the repository twice.
            var keys = try await apply(["one": backup], on: a)
            try await awaitStates(["ok"], on: a)
            keys += try await apply(["one": backup, "two": backup], on: a)
            try #require(keys.count == 2)
            try await awaitStates(["bad", "ok"], on: a)
            try await a.upgrade()
            try await awaitStates(["ok", "ok"], on: a)
            for key in keys {
                try await expectReadable(["one", "two"], at: a.outside("/srv/backups"), key: key, a)
            }
            await a.stopHard()
        }
    }

    @Test(
        "the files of a linked volume are in its backups while its service is stopped, and a broken link fails them"
    )
    func linked() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try await importImage(on: a)
            try await apply(["one": "backup: {to: /srv/backups, password: pw}"], on: a)
            try await awaitStates(["ok"], on: a)
            try await a.type("stop", "p/one")
            let link = "mv $0 \(a.outside("/mnt/large")) && ln -s /mnt/large $0"
            try await a.succeed(["sh", "-c", link, a.mesh.state + "/volumes/p/one"])
            try await a.type("volume", "backup", "p/one", "one.tar")
            try await a.type("volume", "restore", "p/back", "one.tar")
            let phrase = ["--passphrase-file", try a.mesh.write("correct horse battery\n", to: "phrase")]
            try await a.does(["hosts", "backup", "a.backup"] + phrase)
            #expect(try await type(a, "volume", "backup", "p/one").isSuccess)
            try await expectReadable(["one"], at: a.outside("/srv/backups"), key: "pw", a)

            try await a.succeed(["mv", a.outside("/mnt/large"), a.outside("/mnt/away")])
            #expect(
                try await type(a, "volume", "backup", "p/one").error.contains("a broken symbolic link"))
            #expect(
                try await type(a, "volume", "backup", "p/one", "x.tar").error.contains(
                    "a broken symbolic link"))
            await a.stopHard()
            try await a.succeed(["rm", "-r", a.mesh.state])
            try await a.does(["hosts", "restore", "a.backup"] + phrase)
            for name in ["one", "back"] {
                #expect(
                    try String(contentsOfFile: "\(a.mesh.state)/volumes/p/\(name)/name", encoding: .utf8)
                        == "one\n")
            }
            await a.stopHard()
        }
    }
}
