// A host reads the orders of the workloads that it may run, and no others. Its disk and its memory are searched.

import Foundation
import Testing

@testable import Harness

@Suite("Sealed orders", .scheduled(.busy))
struct SealedOrderTests {
    private static let archive = FormerRelease.version1.archive

    /// Prints `SECRET PLACE` for each find in a directory, and in the processes whose executables lie there.
    private static let searcher = """
        import os, sys
        folder, secrets = sys.argv[1], sys.argv[2:]
        def search(data, place):
            for secret in secrets:
                if secret.encode() in data:
                    print(secret, place)
        for top, _, names in os.walk(folder):
            for path in [f"{top}/{name}" for name in names if not top.endswith(("/bin", "/old-bin"))]:
                try:
                    if os.path.isfile(path) and not os.path.islink(path):
                        search(open(path, "rb").read(), "disk" + path[len(folder):])
                except FileNotFoundError:
                    pass
        for process in filter(str.isdigit, os.listdir("/proc")):
            try:
                program = os.readlink(f"/proc/{process}/exe")
            except OSError:
                continue
            if not program.startswith(folder + "/"):
                continue
            try:
                with open(f"/proc/{process}/mem", "rb", 0) as memory:
                    for words in map(str.split, open(f"/proc/{process}/maps").readlines()):
                        start, end = (int(word, 16) for word in words[0].split("-"))
                        if words[1].startswith("rw"):
                            try:
                                data = os.pread(memory.fileno(), end - start, start)
                            except OSError:
                                continue
                            search(data, "memory/" + os.path.basename(program))
            except (FileNotFoundError, ProcessLookupError):
                pass
        """

    /// - Parameter helper: runs the search, so that its output doesn't lie on the host that is searched.
    private func finds(of secrets: [String], on host: Host, by helper: Host) async throws -> Set<String> {
        let words = try helper.mesh.python("search", Self.searcher) + [host.mesh.directory] + secrets
        let outcome = try await helper.mesh.start(words, as: "search").outcome()
        try #require(outcome.isSuccess, "\(outcome)")
        return Set(outcome.output.split(separator: "\n").map(String.init))
    }

    private let share: String

    init() throws { share = try NetworkShare.directory() }

    /// Writes the config of a workload that notes its secret in a file of the share.
    private func file(_ name: String, _ secret: String, on host: Host, _ lines: String...) throws -> String {
        let command = "command: [sh, -c, 'echo $TOKEN >>\(share)/\(name).seen; exec sleep infinity']"
        return try host.config(
            name, ([command, "environment: [TOKEN=\(secret)]"] + lines).joined(separator: "\n"))
    }

    private func seen(_ name: String) -> [Substring] {
        ((try? String(contentsOfFile: "\(share)/\(name).seen", encoding: .utf8)) ?? "").split(
            separator: "\n")
    }

    @Test(
        "a host for guest/* has no secret of default/* on its disk or in its memory, and later hosts get theirs"
    )
    func guest() async throws {
        try await LocalNetwork.with("a", "b", "c", "g") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let g = hosts[3]
            let secrets = ["first-hush", "second-hush", "third-hush", "last-words"]
            let db = try file("db", secrets[0], on: a)
            try await a.does(["apply", db])
            try await b.does(["join", "--host", "b", try await a.invite("--managers")])
            try await a.does(["apply", try file("late", secrets[1], on: a, "hosts: [c]", "instances: 0")])
            try await g.does(["join", "--host", "g", try await a.invite("--may-run", "guest/*")])
            try await eventually("db to be known on g") { try await g.places("db").count == 1 }
            try await a.does(["apply", try file("late", secrets[2], on: a, "hosts: [c]", "instances: 0")])
            try await a.does([
                "apply", try file("own", "guest-hush", on: a, "namespace: guest", "hosts: [g]"),
            ])
            // Without a check it would count as running where its end takes over 200 ms.
            let bad = try a.config(
                "bad", "command: [sh, -c, 'echo \(secrets[3]); exit 1']", "hosts: [b]",
                "ready: tcp://localhost:1")
            let failure = try await a.mesh("apply", bad)
            #expect((failure.output + failure.error).contains(secrets[3]), "\(failure)")
            #expect(
                try await b.does(["apply", try file("db", secrets[0], on: b)]).contains("nothing changed"))
            for words in [["ps", "--wide"], ["history"], ["why", "bad"], ["check"]] {
                _ = try await g.start(["mesh"] + words, as: words[0]).outcome()
            }
            let found = try await finds(of: secrets + ["guest-hush"], on: g, by: a)
            #expect(found.allSatisfy { $0.hasPrefix("guest-hush ") }, "\(found.sorted())")
            let controls = [
                "memory/mesh-runner", "memory/mesh-sidecar", "disk/state/orders/domain/order:run+guest+own",
            ]
            #expect(controls.allSatisfy { found.contains("guest-hush " + $0) }, "\(found.sorted())")
            #expect(seen("db") == ["first-hush"])
            try await a.does(["rm", "bad"])

            // The host that has signed all of it is gone before c comes.
            let first = try await a.ownName()
            _ = try await a.mesh("apply", try file("each", secrets[1], on: a, "hosts: [c]"))
            try await eventually("the order on b") { try await b.mesh("ps").output.contains("default/each") }
            await a.stopHard()
            try await c.does(["join", "--host", "c", try await b.invite("--may-run", "*")])
            try await eventually("each to run on c") { seen("each") == ["second-hush"] }
            try await b.does(["hosts", "remove", first])
            try await eventually("db to run again") { seen("db").count == 2 }
            try await b.does(["apply", try file("each", secrets[2], on: b, "hosts: [c]")])
            try await b.does(["rollback", "each"])
            #expect(seen("each") == ["second-hush", "third-hush", "second-hush"])
            try await eventually("each to be known on g") { try await g.places("each") == ["c"] }
            #expect(try await finds(of: secrets, on: g, by: a) == [])

            let removal = try await b.mesh("hosts", "remove", "g")
            #expect(
                removal.error.contains("guest/own: TOKEN") && !removal.error.contains("default/"),
                "\(removal)")
        }
    }

    @Test(
        "a later host of the earlier release gets work, and a restricted host that joins after its upgrade gets no secret",
        .needs(.version1))
    func released() async throws {
        try await LocalNetwork.with("a", "b", "g", "o") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let g = hosts[2]
            let o = hosts[3]
            func joinAsReleased(_ host: Host, _ names: String) async throws {
                let old = host.mesh.directory + "/old-bin"
                try await a.mesh.unpack(Self.archive, into: old)
                try await host.type(
                    "join", "--host", host.name, try await a.invite("--may-run", names), in: old)
                try await host.reconnectStoreOfFirstRelease(to: [a])
            }
            func check() async throws -> String { try await a.mesh("check").output }

            // A guest of the release uncovers nothing, and holds nothing up.
            try await joinAsReleased(o, "guest/*")
            try await a.does([
                "apply", try file("own", "guest-hush", on: a, "namespace: guest", "hosts: [o]"),
            ])
            try await a.does(["apply", try file("db", "first-hush", on: a, "instances: 2")])
            #expect(
                try await check().contains(
                    "o runs an earlier release, so every host can read the deployment orders of guest/*"))
            let found = try await finds(of: ["first-hush", "guest-hush"], on: o, by: a)
            #expect(found.allSatisfy { $0.hasPrefix("guest-hush ") }, "\(found.sorted())")
            #expect(found.contains { $0.contains("disk/state/data/mesh/hosts") }, "\(found.sorted())")
            #expect(try await a.mesh("hosts", "remove", "o").error.contains("see mesh why guest/own"))
            await o.stopHard()

            _ = try await a.mesh("apply", try file("late", "second-hush", on: a, "hosts: [b]"))
            try await joinAsReleased(b, "*")
            try await eventually("late to run on b") { seen("late") == ["second-hush"] }
            // The join may have restarted the store of `a`, which reports nothing about the domain until it is back.
            try await eventually("the note about b") {
                try await check().contains("b runs an earlier release")
            }

            let installed = b.mesh.directory + "/old-bin"
            try await a.succeed([
                "sh", "-c", "cp --remove-destination \"$1\"/mesh* \"$2\"", "sh", b.mesh.bin, installed,
            ])
            try await b.type("upgrade", "--local", in: installed)
            try await eventually("orders to be sealed") { try await check().contains("orders are encrypted") }
            try await g.does(["join", "--host", "g", try await a.invite("--may-run", "guest/*")])
            try await eventually("late to be known on g") { try await g.places("late") == ["b"] }
            #expect(try await finds(of: ["first-hush", "second-hush"], on: g, by: a) == [])
            #expect(seen("late").count == 1 && seen("db").count == 2)
        }
    }
}
