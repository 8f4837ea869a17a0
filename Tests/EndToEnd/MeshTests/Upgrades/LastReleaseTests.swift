// From a release to this build, as docs/guides/upgrade.md describes it: its commands, and its hosts while they run.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("From the previous release, and from 0.1.0", .scheduled(.busy))
struct LastReleaseTests {
    private static let releases: [FormerRelease] = Effort.cases(.previous, long: .version1)

    /// Each command, and each of its options with whether it takes a value: `mesh drain --off flag`.
    private func spellings(_ command: JSON, below path: String = "") -> [String] {
        let names = ([command["commandName"].text ?? ""] + command["aliases"].strings).map { path + $0 }
        return names.flatMap { name in
            [name]
                + command["arguments"].list.flatMap { argument in
                    argument["names"].list.map {
                        "\(name) \($0["name"].text ?? "") \(argument["kind"].text ?? "")"
                    }
                } + command["subcommands"].list.flatMap { spellings($0, below: name + " ") }
        }
    }

    @Test(
        "every command and option of the release is still there, and moved commands answer alike under both spellings",
        arguments: [FormerRelease.previous, .version1])
    func commands(of release: FormerRelease) async throws {
        try await Mesh.with(Setting(.veth, .root)) { mesh in
            let old = try await mesh.unpack(release) + "/mesh"
            var lists: [Set<String>] = []
            for program in [old, "mesh"] {
                let dump = try await mesh.host(program, "--experimental-dump-help").output
                lists.append(Set(spellings(try JSON(parsing: dump)["command"])))
            }
            #expect(lists[0].count > 500 && lists[0].contains("mesh drain off flag"))
            #expect(lists[0].subtracting(lists[1]).sorted() == [])

            var flags: [Set<Substring>] = []
            for program in [old + "-launch", "mesh-launch"] {
                flags.append(
                    Set(
                        try await mesh.host(program, "--help").output.matches(of: /\n  --[a-z-]+/).map(
                            \.output)))
            }
            #expect(flags[0].count > 30 && flags[0].isSubset(of: flags[1]))

            for words in [
                ["policy", "unlock", "web"], ["policy", "split", "web"], ["hosts", "label", "a", "b"],
            ] {
                let grouped = try await mesh.start(["mesh"] + words, as: "grouped").outcome()
                let older = try await mesh.start(["mesh"] + words.dropFirst(), as: "older").outcome()
                #expect(grouped.description == older.description && !grouped.error.isEmpty, "\(grouped)")
            }
        }
    }

    private func instances(_ host: Host) async throws -> [JSON] {
        try JSON(parsing: try await host.mesh("status", "--json").output)["instances"].list
            .filter { $0["workload"].text?.hasPrefix("default/") == true }
    }

    @Test(
        "a program on slirp makes its calls when its sidecar is upgraded, and when that is taken back",
        arguments: releases)
    func sidecarReturns(to release: FormerRelease) async throws {
        try Skip.unlessInstalled("busybox")
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let old = try await a.mesh.unpack(release)
            try await a.install(old)
            let web = try a.config(
                "web", "command: [busybox, httpd, -f, -p, '8080', -h, /etc]", "serves: [8080]",
                "accepts: [client]", "stop-signal: SIGKILL")
            try await a.type("apply", web, try a.sleeper("client", "calls: [web]", "datapath: slirp"))
            func call() async throws {
                try await eventually("the page", within: .seconds(60)) {
                    try await a.mesh("exec", "client", "curl", "-sfm5", "http://web:8080/passwd").isSuccess
                }
            }
            func sidecar() async throws -> Int? {
                try? await instances(a).first { $0["workload"].text == "default/client" }?["sidecar_pid"]
                    .number
            }
            try await call()
            for directory in [try Executables.directory.get(), old] {
                try await a.install(directory, names: ["mesh-sidecar"])
                let former = try #require(try await sidecar())
                kill(pid_t(former), SIGKILL)
                try await eventually("the sidecar of \(directory)", within: .seconds(60)) {
                    UpgradeLoad.runs(try await sidecar(), directory + "/mesh-sidecar")
                }
                try await call()
            }
            await a.stopHard()
        }
    }

    @Test(
        "two hosts go over one after the other, and keep their programs, their volume and their states",
        arguments: releases)
    func hosts(of release: FormerRelease) async throws {
        try Skip.unlessInstalled("redis-cli", "busybox")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b, new) = (hosts[0], hosts[1], try Executables.directory.get())
            let version = try await a.type("--version").trimmingCharacters(in: .newlines)
            let old = try await a.mesh.unpack(release)
            let layout = try await ImageMaker(mesh: a.mesh).make("small", ["busybox"])
            for host in hosts {
                try await host.install(old)
                try await host.type("image", "import", host.receive(layout), "small")
            }
            #expect(try await a.type("--version") == release.version + "\n" && version != release.version)
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            let first = try await a.ownName()
            let client = try a.sleeper("client", "calls: [web]", "consistency: strong")
            try await a.type("apply", client, "--on", first)
            try await eventually("both hosts", within: .seconds(60)) {
                try JSON(parsing: await a.type("ps", "--wide", "--json"))["hosts"].list.count == 2
            }
            let web = try a.config(
                "web", "image: small", "command: [busybox, httpd, -f, -p, '8080', -h, /data]",
                "volumes: [data:/data]",
                "accepts: [client]", "stop-signal: SIGKILL")
            try await a.type("apply", web, try a.sleeper("cache", "consistency: eventual"), "--on", "b")
            try await b.type("exec", "web", "busybox", "sh", "-c", "echo of the release >/data/page")

            var count = 0
            func check(versions: [String]) async throws {
                count += 1
                try await eventually("the page of the volume, from the other host", within: .seconds(60)) {
                    try await a.mesh("exec", "client", "curl", "-sm5", "http://web:8080/page").line
                        == "of the release"
                }
                for (host, name) in [(a, "client"), (b, "cache")] {
                    let redis =
                        "until redis-cli -h state.mesh -e get n >/dev/null; do sleep 0.1; done; redis-cli -h state.mesh incr n"
                    #expect(try await host.type("exec", name, "sh", "-c", redis) == "\(count)\n")
                }
                try await eventually("the versions \(versions)", within: .seconds(60)) {
                    let listed = try await a.hosts()
                    return [first, "b"].map { name in
                        listed.first { $0["host"].text == name }?["version"].text
                    }
                        == versions
                }
            }
            try await check(versions: [release.version, release.version])

            for (host, versions) in [(a, [version, release.version]), (b, [version, version])] {
                let programs = Set(try await instances(host).map { $0["workload_pid"].number })
                try await host.upgrade()
                let after = try await instances(host)
                #expect(!after.isEmpty && Set(after.map { $0["workload_pid"].number }) == programs)
                #expect(
                    after.allSatisfy { UpgradeLoad.runs($0["sidecar_pid"].number, new + "/mesh-sidecar") })
                try await check(versions: versions)
            }
            // The new launcher opens the same volume and states.
            try await a.type("restart", "web", "cache", "client")
            try await check(versions: [version, version])
            for host in hosts { await host.stopHard() }
        }
    }
}
