import Glibc
import Testing

@testable import Harness

@Suite("A volume has one home", .scheduled(.long))
struct OneHomeTests {
    private static func file(one: String = "", two: String = "") -> String {
        func service(_ hosts: String) -> String {
            "{\(DataHosts.idle), volumes: ['data:/data']\(hosts.isEmpty ? "" : ", x-mesh: {hosts: [\(hosts)]}")}"
        }
        return "services:\n  one: \(service(one))\n  two: \(service(two))\nvolumes: {data: {}}"
    }

    @Test("services that share a volume get a host that suits all of them, or none starts")
    func group() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try a.mesh.write("name: q\n" + Self.file(one: "a", two: "b"), to: "other.yaml")
            let refused = try await site.outcome(a, ["apply", "other.yaml"])
            #expect(!refused.isSuccess && refused.error.contains("q/one, q/two share q/data"), "\(refused)")
            #expect(try await !site.outcome(a, ["ps"]).output.contains("q/"))

            try await site.apply(Self.file(two: "b"), on: a)
            try await site.inside("one", "echo row >/data/rows", from: a)
            #expect(try await site.inside("two", "busybox cat /data/rows || true", from: a) == "row")
        }
    }

    @Test("a command waits for a home that stalls for some seconds")
    func stalledHome() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            try await b.does(["join", "--host", "b", try await a.invite("--managers")])
            try await a.type("apply", try a.sleeper("only", "exclusive: true", "hosts: [b]"))
            let stalled = await b.processes()
            for process in stalled { kill(process, SIGSTOP) }
            let restart = try a.start(["mesh", "restart", "only"], as: "restart")
            try await Task.sleep(for: .seconds(5))
            for process in stalled { kill(process, SIGCONT) }
            let outcome = try await restart.outcome()
            #expect(outcome.isSuccess && outcome.output.contains("running on b"), "\(outcome)")
        }
    }

    @Test("of two restores on both sides of a partition one remains, and the other is set aside and reported")
    func rivals() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, b, c, site) = (hosts[0], hosts[1], hosts[2], try await DataHosts(hosts))
            try await site.apply(Self.file(), on: a)
            for host in [b, c] { _ = try await site.screen(host, with: "p/two") }
            await a.stopHard()
            try await c.cutOff()
            for host in [b, c] {
                _ = try await site.screen(host, with: "--off")
                try await site.shell(host, "mkdir data; echo \(host.name) >data/rows; tar -cf data.tar data")
                try await site.type(host, "volume", "restore", "p/data", "data.tar")
                try await site.type(host, "hosts", "drain", "a", "--off", "--yes")
                #expect(try await site.inside("two", "busybox cat /data/rows", from: host) == host.name)
            }
            // The last order of this service names b, and that of the other one names c.
            try await site.type(b, "restart", "p/one")
            try await c.reconnect()

            try await eventually("b to hear that c has set its data aside", within: DataHosts.slow) {
                try await site.volumes(b).contains { $0["volume"].text?.hasPrefix("p/data@c-") == true }
            }
            #expect(site.rowsAside(on: c) == ["c\n"] && site.rowsAside(on: b).isEmpty)
            for name in ["one", "two"] {
                #expect(try await site.inside(name, "busybox cat /data/rows", from: c) == "b")
            }
            let checked: String = try await site.outcome(b, ["check"]).output
            #expect(checked.contains("on c is set aside") && !checked.contains("several home"), "\(checked)")
        }
    }

    @Test(
        "a volume that 0.3.0 gave two homes keeps running, fails mesh check, and is resolved without data loss"
    )
    func split() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            for host in hosts { try await host.install(try await host.mesh.unpackThirdRelease()) }
            let site = try await DataHosts(hosts)
            try await site.apply(Self.file(one: "a", two: "b"), on: a)
            for name in ["one", "two"] { try await site.inside(name, "echo \(name) >/data/rows", from: a) }
            try await a.upgrade()
            try await site.awaitAll()
            let warned = try await site.shell(a, "echo kept | { mesh exec p/two busybox cat 2>&1; cat; }")
            #expect(warned.contains("add -i") && warned.hasSuffix("\nkept"), "\(warned)")
            try await b.upgrade()
            try await site.awaitAll()

            let checked = try await site.outcome(a, ["check"])
            #expect(
                !checked.isSuccess && checked.output.contains("mesh volume accept p/data --on"), "\(checked)")
            try await eventually("the alert", within: .seconds(120)) {
                try await site.outcome(a, ["alerts"]).output.contains("p/data has several home hosts")
            }
            #expect(try await !site.outcome(a, ["volume", "accept", "p/data", "--on", "b"]).isSuccess)
            #expect(try await site.apply(Self.file(), on: a).contains("several home hosts"))
            try await site.type(a, "volume", "accept", "p/data", "--on", "b")
            #expect(try await site.inside("one", "busybox cat /data/rows", from: a) == "two")
            try await eventually("a to set its data aside", within: DataHosts.slow) {
                site.rowsAside(on: a) == ["one\n"]
            }
            #expect(try await site.outcome(a, ["check"]).isSuccess)
        }
    }

    @Test("across hosts, mesh exec passes stdin, mesh run uses the current file, and no symlink leaks a file")
    func elsewhere() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try await site.shell(a, "mkdir data; touch data/app.conf; echo key >\(a.mesh.state)/marker")
            let file = """
                services:
                  db: {\(DataHosts.idle), environment: ['TAG=${TAG:-1}'], volumes: ['rows:/data'], x-mesh: {hosts: [b]}}
                  app: {\(DataHosts.idle), volumes: ['./data:/data']}
                  web: {\(DataHosts.idle), volumes: ['./data/app.conf:/app.conf:ro']}
                volumes: {rows: {}}
                """
            try await site.apply(file, on: a)
            let input = try await a.start(["sh", "-ec", ProjectShell.inputScript("p/db")], as: "sh").outcome()
            #expect(input.line == ProjectShell.inputOutput, "\(input)")

            #expect(try await site.shell(a, "mesh run db sh -c 'echo $TAG'") == "1")
            let newer = try await ImageMaker(mesh: a.mesh).make(
                "newer", ["sh", "busybox"], more: "echo 2 >version")
            try await site.type(a, "image", "import", newer, "newer")
            let edit =
                "sed -i \"/db:/{s/image: box/image: newer/;s|'rows:/data'|&, './sql:/sql:ro', './one:/one:ro'|}\" compose.yaml"
            let ask = "TAG=2 mesh run db sh -c 'echo $TAG; busybox cat /version /sql/up /one'"
            #expect(
                try await site.shell(
                    a, "cp compose.yaml saved; mkdir sql; echo 3 >sql/up; echo 4 >one; \(edit); \(ask)")
                    == "2\n2\n3\n4")
            #expect(try await site.shell(a, "mv saved compose.yaml; mesh exec db sh -c 'echo $TAG'") == "1")

            try await site.inside("app", "busybox ln -sf \(a.mesh.state)/marker /data/app.conf", from: a)
            #expect(try await site.outcome(a, ["apply"]).ending == .exited(2))
            #expect(
                try await site.outcome(a, ["exec", "p/web", "busybox", "cat", "/app.conf"]).line != "key")
        }
    }
}
