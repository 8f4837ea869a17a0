import Testing

@testable import Harness

@Suite("Commands in a project's directory", .scheduled(.medium))
struct ProjectScopeTests {
    private static let idle = ProjectShell.idle

    @Test(
        "a bare name is the project's own service or volume, whether that runs or not", arguments: Setting.one
    )
    func bareNames(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            let file = """
                services:
                  db: {\(Self.idle), environment: ['OF=${COMPOSE_PROJECT_NAME}'], volumes: ['data:/data']}
                  my_tool: {\(Self.idle), profiles: [tools]}
                volumes: {data: {}}
                """
            for project in ["shop", "staging"] { try shell.write(file, to: project + "/compose.yaml") }
            try await shell.type("mesh up -d --profile tools")
            for script in [
                "cd ../staging; mesh exec db busybox true", "cd ../staging; mesh exec my_tool busybox true",
                "cd ../staging; mesh cp db:/bin/sh copied", "cd ../staging; mesh restart db",
                "cd ../staging; mesh volume backup data saved.tar",
                "COMPOSE_PROJECT_NAME=staging mesh exec db busybox true",
                "cd ..; COMPOSE_PROJECT_NAME=staging mesh exec db busybox true",
                "cd ../staging; mkdir sub; cd sub; mesh rm db",
            ] {
                #expect(try await !shell.run(script).isSuccess, "\(script)")
            }
            let ask = "mesh exec -e X=db db sh -c 'echo $OF $X $0' db"
            #expect(
                try await shell.type("cd ../staging; mesh up -d >&2; \(ask); cd ../shop; \(ask)")
                    == "staging db db\nshop db db")
            #expect(try await shell.type(try shell.laptop() + "cd ../staging; " + ask) == "staging db db")

            let stopped = try await shell.type(
                "cd ../staging; echo ' ]broken: {' >>compose.yaml; mesh stop db")
            #expect(stopped.contains("staging/db") && !stopped.contains("shop/db"))
            try shell.write("services: {web: {\(Self.idle)}}", to: "other/compose.yaml")
            let foreign = try await shell.run("cd ../other; mesh exec my-tool busybox true")
            #expect(foreign.isSuccess && foreign.error.contains("shop/my-tool"), "\(foreign)")
        }
    }

    @Test(
        "mesh exec passes a file or a pipe, and leaves it unread if the program does", arguments: Setting.one)
    func input(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write("services: {db: {\(Self.idle)}}")
            try await shell.type("mesh up -d")
            for start in ["", try shell.laptop()] {
                let outcome = try await shell.run(start + ProjectShell.inputScript("db"))
                #expect(outcome.line == ProjectShell.inputOutput && outcome.error.isEmpty, "\(outcome)")
            }
            let kept = try await shell.type(
                "mesh exec db sh -c 'echo x >/proc/self/fd/0' <lines || true; cat lines")
            #expect(kept == "1\n2\n3")
        }
    }

    @Test(
        "state: is refused for a Redis with a password, and warns about the other settings that it drops",
        arguments: Setting.one)
    func state(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let shell = ProjectShell(mesh: mesh)
            func write(_ options: String) throws {
                try shell.write(
                    "services: {redis: {image: redis, command: redis-server \(options), volumes: ['data:/data'],"
                        + " x-mesh: {state: eventual}}}\nvolumes: {data: {}}")
            }
            try write("--requirepass s3cret")
            let refused = try await shell.run("mesh up -d")
            #expect(refused.ending == .exited(2) && refused.error.contains("--requirepass"), "\(refused)")
            try write("--maxmemory-policy allkeys-lru")
            let warnings = try await shell.run("mesh apply --diff").error.split(separator: "\n").filter {
                $0.contains("warning")
            }
            #expect(
                warnings.joined().contains("--maxmemory-policy")
                    && warnings.joined().contains("the volume data"))
        }
    }
}
