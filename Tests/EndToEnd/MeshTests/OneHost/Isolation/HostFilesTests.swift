import Testing

@testable import Harness

@Suite("A workload can't make mesh read or write the host's files", .scheduled(.medium))
struct HostFilesTests {
    private static let idle = ProjectShell.idle

    @Test(
        "a link out of a writable bind is refused by each start and each apply",
        arguments: ["", ", x-mesh: {local: [./data]}"])
    func links(role: String) async throws {
        try await ProjectShell.with(Setting(.veth, .ordinary)) { shell in
            try shell.write(
                """
                services:
                  app: {\(Self.idle), volumes: ['./data:/data']\(role)}
                  web: {\(Self.idle), volumes: ['./data/public:/www:ro'], env_file: data/web.env}
                """)
            let secret = shell.mesh.work + "/private"
            try await shell.type(
                "mkdir -p data/public \(secret); touch data/web.env; echo KEY=1 >\(secret)/note; mesh up -d")
            try await shell.type(
                "mesh exec app sh -c 'cd /data; busybox rmdir public; busybox ln -s \(secret) public'")
            for command in ["mesh restart web", "mesh up -d", "mesh run web busybox true"] {
                #expect(try await !shell.run(command).isSuccess, "\(command)")
                #expect(try await !shell.run("mesh exec web busybox cat /www/note").isSuccess, "\(command)")
            }
            try await shell.type("cd data; rm public; mkdir public; ln -sf \(secret)/note web.env")
            let refused = try await shell.run("mesh up -d")
            #expect(
                refused.ending == .exited(2) && refused.error.contains("web.env is a symlink"), "\(refused)")
        }
    }

    @Test("mesh cp takes only what was asked for, and writes through no link", arguments: Setting.one)
    func copiesOut(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write("services: {w: {\(Self.idle), volumes: ['./x:/x', './bin:/usr/local/bin:ro']}}")
            let outside = shell.mesh.makeDirectory("outside")
            try await shell.type("mkdir x bin; cp compose.yaml saved; mesh up -d")
            // Without its variable a transfer runs the workload's tar, as under an earlier release.
            try shell.mesh.write("#!/bin/sh\nshift; exec \"$@\"\n", to: "earlier/env", mode: 0o755)
            /// The workload's tar answers every request with these entries of /x.
            func copy(_ preparation: String, entries: String, _ arguments: String) async throws -> Outcome {
                try await shell.run(
                    """
                    (cd x; \(preparation))
                    printf '#!/bin/sh\\nexec busybox tar -cf - -C /x \(entries)\\n' >bin/tar; chmod 755 bin/tar
                    PATH=\(shell.mesh.work)/earlier:$PATH mesh cp \(arguments)
                    """)
            }
            let extra = try await copy(
                "echo log >app.log; echo evil >compose.yaml", entries: "./app.log ./compose.yaml",
                "w:/x/app.log .")
            #expect(try await shell.run("cmp saved compose.yaml").isSuccess && !extra.isSuccess, "\(extra)")
            try await shell.type("cp saved compose.yaml")
            #expect(
                try await !copy("true", entries: "./app.log ./compose.yaml", "w:/x/app.log - >stream")
                    .isSuccess)

            _ = try await copy("mkdir d; ln -s \(outside) d/link", entries: "./d", "w:/x/d .")
            _ = try await copy(
                "rm d/link; mkdir d/link; touch d/link/file", entries: "./d/link/file", "w:/x/d .")
            #expect(try await copy("chmod 4755 d/link/file", entries: "./d", "w:/x/d .").isSuccess)
            #expect(try await shell.type("stat -c %a d/link/file") == "755")
            _ = try await copy("ln -s \(outside) latest", entries: "./latest", "w:/x/latest ./latest")
            _ = try await copy("rm latest; touch latest", entries: "./latest", "w:/x/latest ./latest")
            #expect(try await shell.type("ls -A \(outside)") == "")
        }
    }

    @Test("mesh cp leaves the mode of an existing directory alone", arguments: Setting.one)
    func modes(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write("services: {w: {\(Self.idle)}}")
            let script = """
                mesh up -d >&2; mkdir -m 700 src private; echo 1 >src/file; touch "src/$(printf '%0150d\\377')"
                mesh exec w busybox mkdir -m 1777 /open /open/src
                mesh cp src/. w:/open; mesh cp src w:/open; mesh exec w busybox stat -c %a /open /open/src
                mesh cp w:/open/src/. private; stat -c %a private; diff -r src private
                """
            #expect(try await shell.type(script) == "1777\n1777\n700")
        }
    }
}
