// The user's directory of a bind after its data has moved: edits still arrive, and nothing starts on the outdated rest.

import Foundation
import Testing

@testable import Harness

@Suite("Directories whose data has moved", .scheduled(.long))
struct UnusedDirectoryTests {
    private static func project(_ mounts: String = "'./data:/db', './config:/etc/app'", _ more: String = "")
        -> String
    {
        "services:\n  db: {\(DataHosts.idle), volumes: [\(mounts)]\(more)}"
    }

    private func refusal(_ site: DataHosts, _ host: Host, _ words: String...) async throws -> String {
        let outcome = try await site.outcome(host, words)
        #expect(!outcome.isSuccess, "\(words): \(outcome)")
        return outcome.error
    }

    @Test("renaming or remounting a moved bind never puts a service back on the outdated files")
    func stale() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try await site.shell(a, "mkdir data config; echo 1 >data/rows; echo x >config/app.yml")
            try await site.apply(Self.project(), on: a)
            #expect(try await site.type(a, "volume", "list").contains(" ./data\n"))
            try await site.type(a, "volume", "move", "./data", "b")
            try await site.inside("db", "echo 2 >>/db/rows", from: a)

            try await site.shell(a, "cp -a data renamed; mkdir data/sub")
            for edited in [
                Self.project("'./data:/db:ro'"), Self.project("'./data:/db'", ", x-mesh: {local: [./data]}"),
                Self.project("'./renamed:/db', './config:/etc/app'"),
                Self.project("'./renamed/rows:/rows:ro'"),
            ] {
                try a.mesh.write("name: p\n\(edited)\n", to: "compose.yaml")
                #expect(try await refusal(site, a, "up", "-d").contains("is outdated"), "\(edited)")
            }
            try a.mesh.write("name: p\n\(Self.project())\n", to: "compose.yaml")
            try await site.type(a, "down")
            #expect(try await site.type(a, "volume", "list").contains(#/bind-data-\S+ .* b\s/#))
            #expect(try await refusal(site, a, "eject").contains("is outdated"))
            #expect(try await refusal(site, a, "up", "-d", "-p", "other").contains("is outdated"))

            try await site.type(a, "up", "-d")
            try await site.type(a, "volume", "move", "./data", "a")
            try await site.type(a, "down")
            try await site.type(a, "up", "-d", "-p", "other")
            #expect(try await site.type(a, "exec", "other/db", "busybox", "cat", "/db/rows") == "1\n2\n")
        }
    }

    @Test("edits reach the service on another host, unless it has changed the same file")
    func edits() async throws {
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            func config() async throws -> String {
                try await site.inside(
                    "db", "cd /etc/app; echo $(busybox grep -r . . | busybox sort)", from: a)
            }
            try await site.shell(
                a, "mkdir data config; echo 1 >data/rows; echo x >config/app; echo x >config/old")
            try await site.apply(Self.project(), on: a)
            try await site.type(a, "volume", "move", "./config", "b")
            try await site.shell(a, "echo y >config/app; mkdir config/sub; mv config/old config/sub/new")
            try await site.inside("db", "echo 2 >>/db/rows; echo own >/etc/app/state", from: a)
            #expect(try await site.type(a, "up", "-d").contains("delivering the edits of"))
            #expect(try await config() == "./app:y ./state:own ./sub/new:x")
            #expect(try await !site.type(a, "up", "-d").contains("delivering the edits"))

            try await site.shell(a, "echo mine >config/app")
            try await site.inside("db", "echo theirs >/etc/app/app", from: a)
            let refused = try await refusal(site, a, "restart", "db")
            #expect(
                refused.contains("config/app changed here, and p/db:/etc/app/app changed on b"), "\(refused)")
            try await site.inside("db", "echo mine >/etc/app/app", from: a)
            try await site.type(a, "restart", "db")

            // An edit that no command has delivered survives the data's return.
            try await site.shell(a, "echo last >config/sub/new")
            try await site.type(a, "volume", "move", "./config", "a")
            #expect(try await config() == "./app:mine ./state:own ./sub/new:last")
            #expect(try await site.shell(a, "echo $(cat data/rows)") == "1 2")

            try await site.type(a, "volume", "move", "./config", "b")
            try await site.type(a, "down")
            try await site.shell(a, "rm -rf data")
            #expect(try await site.type(a, "up", "-d").contains("for a fresh start: mesh down, then on b"))
            #expect(try await site.inside("db", "echo $(busybox cat /db/rows)", from: a) == "1 2")
        }
    }

    @Test(
        "a git checkout doesn't keep a service down, and a deleted bind directory starts empty despite its copy"
    )
    func replaced() async throws {
        try Skip.unlessInstalled("git")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            let commit = "git add -A config; git -c user.name=test -c user.email=test@example.org commit -qm"
            try await site.shell(
                a, "git init -q -b one; mkdir data config; echo 1 >config/one; \(commit) one")
            try await site.shell(a, "git checkout -qb two; git mv config/one config/two; \(commit) two")
            try await site.apply("x-mesh: {copies: 2}\n" + Self.project(), on: a)
            try await site.inside("db", "echo 1 >/db/rows", from: a)
            let holder = try await site.copy("db", from: a)

            try await site.shell(a, "git checkout -q one")
            try await site.type(a, "restart", "db")
            #expect(try await site.inside("db", "busybox ls /etc/app", from: a) == "one")

            try await site.type(a, "down")
            try await site.shell(a, "rm -rf data")
            #expect(try await site.type(a, "up", "-d").contains("its copy is set aside"))
            #expect(try await site.inside("db", "busybox ls -A /db", from: a) == "")
            try await eventually("the copy to be set aside", within: DataHosts.slow) {
                site.rowsAside(on: holder).contains("1\n")
            }
        }
    }
}
