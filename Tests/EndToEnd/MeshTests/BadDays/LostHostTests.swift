// Work that must never run twice, where its host is gone or another one would begin it once more.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("What must never run twice", .scheduled(.long))
struct LostHostTests {
    private func succeed(_ host: Host, _ words: String...) async throws -> String {
        let outcome = try await host.start(["mesh"] + words, as: words[0]).outcome()
        try #require(outcome.isSuccess, "\(words): \(outcome)")
        return outcome.output
    }

    private func join(_ host: Host, _ other: Host) async throws {
        let code = try await host.invite("--may-run", "*")
        _ = try await succeed(other, "join", "--host", other.name, code)
    }

    private func sleeper(_ host: Host, _ name: String, _ lines: String...) throws -> String {
        try host.write(
            "mesh: 1\nworkload: \(name)\ncommand: [sleep, infinity]\n" + lines.map { $0 + "\n" }.joined(),
            to: name + ".yaml")
    }

    /// The hosts that run a workload, according to `host`.
    private func places(_ name: String, _ host: Host) async throws -> [String] {
        let answer = try await host.mesh("ps", "--wide", "--json")
        return try JSON(parsing: answer.output)["placed"].list
            .filter { $0["workload"].text == "default/\(name)" && $0["state"].text == "running" }
            .compactMap { $0["host"].text }
    }

    private func keepsAlone(_ name: String, _ host: Host) async throws -> Bool {
        let answer = try await host.mesh("ps", "--json")
        return try JSON(parsing: answer.output)["workloads"].list.contains {
            $0["workload"].text == "default/\(name)" && $0["host"].text == nil
        }
    }

    @Test(
        "an apply on a non-operator host is refused entirely if it includes a workload that the domain runs")
    func owned() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            for host in hosts[1...] { try await join(hosts[0], host) }
            // A workload that b alone manages belongs to the domain afterwards.
            _ = try await succeed(hosts[1], "apply", try sleeper(hosts[1], "early"))
            _ = try await succeed(hosts[0], "apply", try sleeper(hosts[0], "early"))
            _ = try await succeed(hosts[0], "apply", try sleeper(hosts[0], "db", "exclusive: true"))
            let place = try #require(try await places("db", hosts[0]).first)
            for host in hosts[1...] {
                let files = [try sleeper(host, "other"), try sleeper(host, "db", "exclusive: true")]
                for words in [["apply"], ["apply", "--diff"]] {
                    let refused = try await host.start(["mesh"] + words + files, as: "apply").outcome()
                    #expect(refused.ending == .exited(1) && refused.output.isEmpty, "\(refused)")
                    #expect(
                        refused.error.contains("the domain runs default/db on \(place); nothing was changed"))
                    #expect(refused.error.contains("apply it on "), "\(refused)")
                }
                #expect(try await !keepsAlone("other", host))
                let barred = try await host.mesh(
                    "apply", try sleeper(host, "shop", "namespace: shop"))
                #expect(barred.error.contains("this host isn't permitted to run shop/shop"), "\(barred)")
            }
            #expect(try await places("db", hosts[0]) == [place])
            // A workload that the domain doesn't have is stored here alone, as before.
            let alone = try await succeed(hosts[2], "apply", "/srv/other.yaml")
            #expect(alone == "default/other: running\n")

            let removed = try await hosts[1].mesh("rm", "/srv/early.yaml")
            #expect(removed.isSuccess && removed.output == "default/early: removed\n", "\(removed)")
            #expect(removed.error.contains("default/early keeps running in the domain"), "\(removed)")
            try await eventually("one of the domain") { try await places("early", hosts[0]).count == 1 }
            // A file stands for all that the domain runs of it, too.
            let file = "/srv/db.yaml"
            #expect(try await succeed(hosts[0], "rm", file) == "default/db: removed\n")
        }
    }

    @Test(
        "a dead host's data is reported missing, and its service starts with older or no data only on request"
    )
    func data() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let layout = try await ImageMaker(mesh: a.mesh).make("small", ["sleep"])
            for host in hosts {
                _ = try await succeed(host, "image", "import", host.receive(layout), "small")
            }
            try await join(a, b)
            func file(_ name: String, _ lines: String...) throws -> String {
                let all = ["image: small", "volumes: [\"\(name):/data\"]"] + lines
                return try sleeper(a, name, all.joined(separator: "\n"))
            }
            // The first one moves by hand, and leaves an older copy behind.
            _ = try await succeed(a, "apply", try file("old", "hosts: [\"!b\"]"))
            _ = try await succeed(a, "stop", "old")
            let tar = a.mesh.work + "/old.tar"
            _ = try await succeed(a, "volume", "backup", "default/old", tar)
            _ = try await succeed(b, "volume", "restore", "default/old", b.receive(tar))
            for name in ["old", "lone"] {
                let there = try await succeed(a, "apply", try file(name, "hosts: [b]"))
                #expect(there.hasSuffix("running on b\n"), "\(there)")
                #expect(try await succeed(a, "apply", try file(name)).hasSuffix("running on b\n"))
            }
            try await b.cutOff()
            await b.kill()

            try await eventually("the missing data to be told") {
                let wide = try await a.mesh("ps", "--wide")
                return wide.ending == .exited(1)
                    && wide.output.contains("default/lone waits: its data is on b, which is not responding")
            }
            let unfinished = try await a.mesh("drain", "b", "--off")
            #expect(unfinished.ending == .exited(1), "\(unfinished)")
            let off = unfinished.output
            #expect(off.contains("default/lone waits: its data is on b, which is off"), "\(off)")
            #expect(off.contains("mesh hosts drain b --off --empty default/lone"), "\(off)")
            let age = off.components(separatedBy: "mesh hosts drain b --off --accept-age ").last?.prefix {
                $0 != " "
            }
            let typed = try #require(age.map { String($0) })
            #expect(off.contains("--accept-age \(typed) default/old"), "\(off)")
            for words in [["ps"], ["ps", "--wide"], ["why", "lone"]] {
                let told = try await a.start(["mesh"] + words, as: "told").outcome()
                #expect(told.output.contains("default/lone waits: its data is on b"), "\(told)")
            }
            let applied = try await a.mesh("apply", try file("lone"))
            #expect(applied.ending == .exited(1) && applied.error.contains("its data is on b"), "\(applied)")
            let volumes = a.mesh.state + "/volumes/default"
            #expect(try FileManager.default.contentsOfDirectory(atPath: volumes) == ["old"])

            let tooOld = try await a.mesh("drain", "b", "--off", "--accept-age", "1s", "default/old")
            #expect(tooOld.ending == .exited(1) && tooOld.error.contains("is older than 1s"), "\(tooOld)")
            let begun = try await succeed(
                a, "drain", "b", "--off", "--accept-age", typed, "default/old", "--empty", "default/lone")
            #expect(begun.contains("default/old starts with older data"), "\(begun)")
            #expect(begun.contains("default/lone starts with an empty volume on "), "\(begun)")
            for name in ["old", "lone"] {
                try await eventually("\(name) elsewhere") { try await places(name, a).count == 1 }
            }
        }
    }

    @Test("a program that fills the disk is stopped and removed all the same")
    func fullDisk() async throws {
        try await Mesh.with(Setting(.veth, .root)) { mesh in
            let disk = mesh.makeDirectory("disk", mode: 0o700)
            let mounted = try await mesh.host(
                "mount", "-t", "tmpfs", "-o", "size=16m,mode=700", "mesh-test", disk)
            try #require(mounted.isSuccess, "\(mounted)")
            func type(_ words: String...) async throws -> Outcome {
                try await mesh.start(
                    ["mesh"] + words, as: words[0], environment: ["MESH_STATE_DIR": disk + "/state"]
                ).outcome()
            }
            for name in ["stopped", "removed"] {
                let file = try mesh.write(
                    """
                    mesh: 1
                    workload: \(name)
                    command: [sh, -c, "cat /dev/zero >\(disk)/fill; sleep infinity"]

                    """, to: name + ".yaml")
                let applied = try await type("apply", file)
                #expect(applied.isSuccess, "\(applied)")
                try await eventually("a full disk") {
                    (try? Data([1]).write(to: URL(filePath: disk + "/probe"))) == nil
                }
                let ended = try await type(name == "stopped" ? "stop" : "rm", name)
                #expect(ended.isSuccess, "\(ended)")
                let listed = try await type("ps", "--json")
                let states = try JSON(parsing: listed.output)["workloads"].list.map { $0["state"].text }
                #expect(states == ["stopped"], "\(listed)")
                unlink(disk + "/fill")
                unlink(disk + "/probe")
            }
            #expect(try await type("rm", "stopped").isSuccess)
            _ = try await type("node", "stop")
            _ = try await mesh.host("umount", "--lazy", disk)
        }
    }
}
