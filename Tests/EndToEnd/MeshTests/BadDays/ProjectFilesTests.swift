// A project's files belong to the domain: its read-only directories run on every host, and any manager gives the applied files back.

import Foundation
import Testing

@testable import Harness

@Suite("Project files", .scheduled(.long))
struct ProjectFilesTests {
    private static let project = """
        x-mesh: {copies: 2}
        secrets: {key: {file: ../keys/db.key}}
        services:
          migrate:
            image: box
            command: [sh, -c, 'echo schema >>/db/rows']
            restart: "no"
            volumes: [./data:/db]
          db:
            image: box
            command: [busybox, sleep, infinity]
            stop_signal: SIGKILL
            environment: {PASSWORD: "${PASSWORD}", REGION: "${REGION}"}
            secrets: [key]
            volumes: [./data:/db, ./tuned.conf:/tuned.conf]
            depends_on: {migrate: {condition: service_completed_successfully}}
          web:
            image: box
            command: [busybox, httpd, -f, -p, "80", -h, /www]
            stop_signal: SIGKILL
            env_file: .env
            ports: ["8080:80"]
            volumes: [./html:/www:ro, ./web.conf:/web.conf:ro]

        """

    private func page(_ path: String, on host: Host, is text: String) async throws {
        try await eventually("\(host.name) to serve \(text)", within: DataHosts.slow) {
            try await host.start(["curl", "-s", "-m", "2", "http://127.0.0.1:8080/\(path)"], as: "curl")
                .outcome().line == text
        }
    }

    @Test(
        "after losing the host with the only checkout, another host's suggested commands recover pages, data and files",
        arguments: Effort.cases(Starter.ordinary, long: .root))
    func burnt(starter: Starter) async throws {
        try await LocalNetwork.with("a", "b", "c", as: starter) { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let site = try await DataHosts(hosts)
            try await site.shell(
                a,
                """
                mkdir -p /srv/git/p/html/deep /srv/git/keys; cd /srv/git/p
                cat >compose.yaml <<'END'
                \(Self.project)
                END
                echo 'PASSWORD=first' >.env; chmod 600 .env; echo key >../keys/db.key; echo conf | tee web.conf >tuned.conf
                echo welcome >html/index.html; echo below >'html/deep/ä b.html'; ln -s 'deep/ä b.html' html/link.html
                REGION='north "$x"' mesh apply
                """)
            try await site.inside("db", "echo order >>/db/rows", from: b)
            // The applying host shows an edit at once, and says that the others lack it.
            try await site.shell(a, "echo draft >/srv/git/p/html/index.html")
            try await page("", on: b, is: "draft")
            #expect(try await site.outcome(a, ["check"]).output.contains("/srv/git/p/html has changed"))
            try await site.copy("db", from: b)
            #expect(try await site.forecast(losing: a, on: b)["p/web"]?["outcome"].text == "restarts")

            await a.stopHard()
            try await page("", on: b, is: "welcome")
            try await page("link.html", on: b, is: "below")
            try await site.follow(
                "mesh hosts remove a", on: try await site.screen(b, with: "mesh hosts remove a"), at: b)
            #expect(try await site.inside("db", "busybox xargs </db/rows", from: b) == "schema order")
            let exported = try await site.follow(
                "mesh config export", on: try await site.outcome(b, ["ps"]).error, at: b)
            let next = try #require(exported.split(separator: "\n").first { $0.hasPrefix("Next: ") })
                .dropFirst(6)
            #expect(next == "cd p/p && mesh apply")
            #expect(
                try await site.shell(b, "cd p; stat -c %a p/.env; cat keys/db.key p/.env p/html/link.html")
                    == "600\nkey\nPASSWORD=first\nbelow")
            let same = try await site.shell(b, String(next))
            #expect(same.components(separatedBy: "nothing changed").count == 4, "\(same)")

            try await site.shell(
                b, "cd p/p; echo again >html/index.html; echo PASSWORD=second >.env; mesh apply")
            try await page("", on: hosts[2], is: "again")
            let found = try await site.inside(
                "db", "echo $PASSWORD $REGION; busybox cat /db/rows /tuned.conf /run/secrets/key", from: b)
            #expect(found == "second north \"$x\"\nschema\norder\nconf\nkey")
            #expect(
                try await site.shell(hosts[2], "mesh config export p q >&2; cat q/p/.env q/p/html/index.html")
                    == "PASSWORD=second\nagain")
        }
    }

    @Test("a host that joins later fetches a directory, and only managers get the applied files")
    func readers() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, b, c) = (hosts[0], hosts[1], hosts[2])
            let site = try await DataHosts([a])
            try await site.type(c, "join", "--host", "c", try await a.invite("--may-run", "other/*"))
            try await site.shell(
                a,
                "mkdir html large; echo page-text >html/index.html; truncate -s 65M large/film; echo '# only-in-the-file' >.env"
            )
            let file = """
                services:
                  web: {\(DataHosts.idle), volumes: ['./html:/www:ro'], deploy: {mode: global}}
                  tv: {\(DataHosts.idle), volumes: ['./large:/films:ro']}
                """
            try await site.apply(file, on: a)
            #expect(try await site.type(a, "plan").contains("since it has more than 64 MiB"))
            try await eventually("a note that no other host has the files") {
                try await site.outcome(a, ["check"]).output.contains("the applied files of p are on a only")
            }
            try await site.type(b, "join", "--host", "b", try await a.invite("--may-run", "p/*"))
            try await eventually("the page on b", within: DataHosts.slow) {
                try await site.outcome(
                    b, ["exec", "--host", "b", "p/web", "busybox", "cat", "/www/index.html"]
                ).line == "page-text"
            }
            for guest in [b, c] {
                let refused = try await site.outcome(guest, ["config", "export", "p", "out"])
                #expect(refused.ending == .exited(1) && refused.error.contains("manager"), "\(refused)")
                try await site.shell(guest, "[ ! -e out ] && ! grep -rs only-in-the-file \(guest.mesh.state)")
            }
            try await site.shell(c, "! grep -rs page-text \(c.mesh.state)")

            // An export beside the checkout applies as the same project, and a checkout without the pages keeps them.
            let before = try await a.launchers()
            #expect(
                try await site.outcome(a, ["config", "export", "p", "html"]).error.contains(
                    "isn't an empty directory"))
            let applied = try await site.shell(
                a, "mesh config export p out; cd out; rm -r html; mesh apply --diff 2>&1")
            #expect(
                applied.contains("keeps the previously applied files")
                    && applied.contains("p/web: nothing changes"), "\(applied)")
            #expect(try await a.launchers() == before)
            try await site.type(a, "rm", "p/web", "p/tv")
            try await site.shell(a, "! grep -rs -e only-in-the-file -e page-text \(a.mesh.state)/projects")
        }
    }
}
