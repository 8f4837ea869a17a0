import Testing

@testable import Harness

@Suite("A project by MESH_HOST", .scheduled(.medium))
struct SentProjectTests {
    private static let idle = ProjectShell.idle

    @Test("the server keeps the files of a directory that isn't sent", arguments: Setting.one)
    func unsent(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                """
                services:
                  web: {\(Self.idle), volumes: ['./html:/www:ro', './certs:/certs:ro']}
                  tool: {\(Self.idle), volumes: ['./tool:/tool:ro'], profiles: [tools]}
                """)
            let laptop = try shell.laptop()
            let look =
                "; mesh exec web busybox find /www /certs -type f; mesh exec tool busybox find /tool -type f"
            try await shell.type(
                laptop
                    + "mkdir html certs tool; touch html/page certs/key tool/rules; mesh up -d --profile tools"
            )
            for change in ["mv certs ..", "truncate -s 65M html/film"] {
                let outcome = try await shell.run(laptop + change + "; mesh up -d >&2" + look)
                #expect(
                    outcome.line == "/www/page\n/certs/key\n/tool/rules"
                        && outcome.error.contains("isn't sent"), "\(outcome)")
            }
            let broken =
                "cp compose.yaml saved; sed -i 's/web: {/&env_file: none.env, /' compose.yaml; mesh up -d"
            #expect(try await shell.run(laptop + broken).ending == .exited(2))
            #expect(
                try await shell.type(
                    "cmp saved ../server/mesh-projects/shop/files/of/shop/compose.yaml; mv saved compose.yaml"
                ) == "")
            let later = "rm html/*; mkdir certs; touch certs/new; mesh up -d >&2"
            #expect(try await shell.type(laptop + later + look) == "/certs/new\n/tool/rules")
        }
    }

    @Test("a new bind gets its files beside another one of the same last name", arguments: Setting.one)
    func sameLastName(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            var file = "services:"
            for name in ["db", "grafana"] {
                file += "\n  \(name): {\(Self.idle), volumes: ['./\(name)/data:/data']}"
                try shell.write(file)
                let script =
                    "mkdir -p \(name)/data; touch \(name)/data/seed; mesh up -d >&2; mesh exec \(name) busybox ls /data"
                #expect(try await shell.type(try shell.laptop() + script) == "seed")
            }
        }
    }

    @Test("arguments arrive unchanged under every login shell", arguments: Setting.one)
    func shells(_ setting: Setting) async throws {
        try Skip.unlessInstalled("fish", "tcsh")
        try await ProjectShell.with(setting) { shell in
            try shell.write("services: {w: {\(Self.idle)}}")
            try await shell.type("mesh up -d")
            let words =
                #"'a\\b' 'C:\dir\' '; touch ran #' 'Hello!world' "it's" '' '$HOME `id` *' 'é%s\0101' "$(printf 'x\n\ny')""#
            let expected = try await shell.type("printf '<%s>' \(words)")
            for login in ["sh", "bash", "fish", "tcsh"] {
                let outcome = try await shell.run(
                    try shell.laptop(login: login) + "mesh exec w busybox printf '<%s>' \(words)")
                #expect(outcome.line == expected, "\(login): \(outcome)")
            }
            let binary = try await shell.run(
                try shell.laptop() + #"mesh exec w busybox echo "$(printf '\377')""#)
            #expect(binary.ending == .exited(64), "\(binary)")
        }
    }

    @Test(
        "mesh run has the file's variables, files and profiles, and leaves the service as it is",
        arguments: Setting.one)
    func run(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                """
                services:
                  web: {\(Self.idle), environment: [TAG], volumes: ['./sql:/sql:ro']}
                  tool: {\(Self.idle), profiles: [tools]}
                """)
            let laptop = try shell.laptop() + "export TAG=1; "
            try await shell.type(laptop + "mkdir sql; echo old >sql/up; mesh up -d")
            let ask =
                "echo new >sql/up; echo input | TAG=2 mesh run web sh -c 'echo $TAG; busybox cat /sql/up -'; "
            #expect(
                try await shell.type(laptop + ask + "mesh exec web sh -c 'echo $TAG'") == "2\nnew\ninput\n1")
            #expect(try await shell.run(laptop + "mesh run tool sh -c 'exit 7'").ending == .exited(7))
        }
    }

    @Test(
        "a refusal installs no file, --diff sees no change of paths, and a login's output is no part of the answer",
        arguments: Setting.one)
    func staged(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            let file = "services:\n  web: {\(Self.idle), volumes: ['./html:/www:ro', './data:/data']}"
            try shell.write(file)
            try shell.mesh.write("#!/bin/sh\necho Welcome\nexec sh \"$@\"\n", to: "chatty", mode: 0o755)
            let laptop = try shell.laptop(login: shell.mesh.work + "/chatty")
            try await shell.type(laptop + "mkdir html data; echo 1 >html/page; mesh up -d")
            #expect(try await shell.type(laptop + "mesh apply --diff") == "shop/web: nothing changes")
            try shell.write(
                file + "\n  late: {\(Self.idle), depends_on: {web: {condition: service_healthy}}}")
            #expect(try await shell.run(laptop + "echo 2 >html/page; mesh up -d").ending == .exited(2))
            #expect(try await shell.type("mesh exec shop/web busybox cat /www/page") == "1")
        }
    }

    @Test("the first files of a writable bind keep their owners and modes", arguments: Setting.one)
    func owners(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            guard ImageMaker(mesh: shell.mesh).hasIdentities else {
                try Skip.now("the user has no subordinate ids")
            }
            // Root can give a directory away. An ordinary user's own number stands for the service's user.
            let user = try await shell.type(
                "mkdir -m 777 open; mkdir -m 750 own; touch own/file own/tool; chmod 640 own/file; chmod 711 own/tool; "
                    + "[ $(id -u) != 0 ] || chown -R 1000:1000 own; stat -c %u own"
            )
            try shell.write(
                "services: {web: {\(Self.idle), user: '\(user)', volumes: ['./open:/open', './own:/own']}}")
            let laptop: String = try shell.laptop()
            let seen: String = try await shell.type(
                laptop
                    + "mesh up -d >&2; mesh exec web busybox stat -c '%n %a %u' /open /own /own/file /own/tool"
            )
            let opener: String = try await shell.type("stat -c %u open")
            #expect(
                seen == "/open 777 \(opener)\n/own 750 \(user)\n/own/file 640 \(user)\n/own/tool 711 \(user)")
            try await shell.type(
                laptop + "mesh exec web sh -ec 'echo >/open/new; echo >/own/new; echo >>/own/file'")
        }
    }

    @Test("a client of 0.3.0 applies, starts and removes a project", arguments: Setting.one)
    func earlierClient(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            let laptop = try shell.laptop() + "PATH=\(try await shell.mesh.unpackThirdRelease()):$PATH; "
            try shell.write("services: {web: {\(Self.idle), volumes: ['./html:/www:ro']}}")
            let script =
                "mkdir html; echo 1 >html/page; mesh up -d; mesh stop shop/web; mesh start; mesh run shop/web busybox cat /www/page; mesh down"
            #expect(
                try await shell.type(laptop + script)
                    == "shop/web: running\nshop/web: stopped\nshop/web: running\n1\nshop/web: removed")
        }
    }

    @Test(
        "a server of 0.3.0 deletes nothing, and mesh exec warns that it takes no input",
        arguments: Setting.one)
    func earlierServer(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            let laptop = try shell.laptop(bin: try await shell.mesh.unpackThirdRelease())
            try shell.write(
                "services: {web: {\(Self.idle), environment: ['TAG=${TAG:-1}'], volumes: ['./certs:/certs:ro']}}"
            )
            try await shell.type(laptop + "mkdir certs; touch certs/key; mesh up -d")
            #expect(try await shell.type(laptop + "mesh run web busybox ls /certs") == "key")
            for change in ["TAG=2 ", "touch certs/new; "] {
                let refused = try await shell.run(laptop + change + "mesh run web busybox true")
                #expect(
                    refused.ending == .exited(125) && refused.error.contains("differs in its"), "\(refused)")
            }
            #expect(try await !shell.run(laptop + "mv certs ..; mesh up -d").isSuccess)
            let outcome = try await shell.run(
                laptop + "echo kept | { mesh exec -T web busybox ls /certs; cat; }")
            #expect(outcome.line == "key\nkept" && outcome.error.contains("add -i"), "\(outcome)")
            try shell.write(
                """
                services:
                  web: {\(Self.idle), healthcheck: {test: [CMD, busybox, 'false'], interval: 1s, retries: 2}}
                  user: {\(Self.idle), depends_on: [web]}
                """)
            #expect(try await shell.run(laptop + "mesh down; mesh up --wait").ending == .exited(1))
            #expect(try await shell.type(laptop + "mesh down").contains("shop/user: is removed"))
        }
    }
}
