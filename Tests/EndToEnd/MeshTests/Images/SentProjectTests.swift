import Testing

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

    @Test("mesh run is refused unless the file's image and variables are applied", arguments: Setting.one)
    func run(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                "services: {web: {image: '${IMAGE:-box}', command: [busybox, sleep, infinity], environment: [TAG]}}"
            )
            let laptop = try shell.laptop() + "export TAG=1; "
            let ask = "mesh run web sh -c 'echo $TAG'"
            #expect(try await shell.type(laptop + "mesh up -d >&2; " + ask) == "1")
            for (change, name) in [("TAG=2 ", "variables"), ("IMAGE=box:2 ", "image")] {
                let refused = try await shell.run(laptop + change + ask)
                #expect(refused.ending == .exited(125) && refused.error.contains(name), "\(refused)")
            }
        }
    }

    @Test(
        "a server of 0.3.0 deletes nothing, and mesh exec warns that it takes no input",
        arguments: Setting.one)
    func earlierServer(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            let laptop = try shell.laptop(bin: try await shell.mesh.unpackThirdRelease())
            try shell.write("services: {web: {\(Self.idle), volumes: ['./certs:/certs:ro']}}")
            try await shell.type(laptop + "mkdir certs; touch certs/key; mesh up -d")
            #expect(try await !shell.run(laptop + "mv certs ..; mesh up -d").isSuccess)
            let outcome = try await shell.run(
                laptop + "echo kept | { mesh exec -T web busybox ls /certs; cat; }")
            #expect(outcome.line == "key\nkept" && outcome.error.contains("add -i"), "\(outcome)")
        }
    }
}
