// The way in from docker compose: its data, its commands, and a laptop. Tests/EndToEnd/Machines/arrival has real ssh.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Migration from Docker", .scheduled(.busy))
struct ArrivalTests {
    private static let sleeper = "image: small, command: [busybox, sleep, \"9999\"], stop_signal: SIGKILL"

    private func importImage(_ mesh: Mesh) async throws {
        let image = try await ImageMaker(mesh: mesh).make(
            "small", ["busybox"], config: ["config.volume=/srv"])
        try await type(mesh, "mesh image import \(image) small")
    }

    private func shell(_ mesh: Mesh, _ script: String) async throws -> Outcome {
        try await mesh.start(["sh", "-ec", "cd \(mesh.makeDirectory("shop")); " + script], as: "sh").outcome(
            within: .seconds(180))
    }

    @discardableResult
    private func type(_ mesh: Mesh, _ script: String) async throws -> String {
        let outcome = try await shell(mesh, script)
        try #require(outcome.isSuccess, "\(script): \(outcome)")
        return outcome.line
    }

    @Test(
        "docker's volumes are imported once with their owners, and a failure restarts docker's project",
        arguments: Setting.one)
    func moveIn(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            guard ImageMaker(mesh: mesh).hasIdentities else {
                try Skip.now("the user has no subordinate ids")
            }
            try await DockerEngine.with(mesh) { docker in
                func write(command: String) throws {
                    try mesh.write(
                        "services:\n  files: {image: small, command: \(command), stop_signal: SIGKILL, restart: always,"
                            + " network_mode: none, volumes: [files:/files, ./bound:/bound]}\nvolumes: {files: {}}\n",
                        to: "shop/compose.yaml")
                }
                let image = try await ImageMaker(mesh: mesh).make(
                    "small", ["busybox"], config: ["config.volume=/srv"])
                try await docker.type(
                    "skopeo", "--insecure-policy", "copy", "oci:\(image):1",
                    "docker-archive:small.tar:small:latest")
                try await docker.type("docker", "load", "-i", "small.tar")
                try write(command: "[busybox, sleep, \"9999\"]")
                _ = mesh.makeDirectory("shop/bound", mode: 0o777)
                try await docker.type("docker-compose", "up", "-d")
                let listing =
                    "cd /files; stat -c '%N %F %a %u:%g %h' . * | sort; cat rows /srv/word /bound/word"
                let filling =
                    "cd /files; echo 1 >rows; ln rows again; ln -s .. up; chown 999:998 rows .; chmod 750 .;"
                    + " echo nameless >/srv/word; echo bound >/bound/word; "
                let before = try await docker.type(
                    "docker-compose", "exec", "-T", "files", "busybox", "sh", "-c", filling + listing)

                let refused = try await docker.run(["mesh", "apply"])
                #expect(refused.ending == .exited(1) && refused.error.contains("--from-docker"), "\(refused)")

                try write(command: "[/missing]")
                let failed = try await docker.run(["mesh", "apply", "--from-docker"])
                #expect(
                    !failed.isSuccess && failed.error.contains("docker's project is running as before"),
                    "\(failed)"
                )
                let state = "{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}"
                let container = try await docker.type("docker", "ps", "-aq")
                #expect(try await docker.type("docker", "inspect", "-f", state, container) == "true always")
                try await docker.type(
                    "docker", "exec", container, "busybox", "sh", "-c", "echo 2 >>/files/rows")

                try write(command: "[busybox, sleep, \"9999\"]")
                try await docker.type("mesh", "apply", "--from-docker")
                #expect(try await docker.type("docker", "inspect", "-f", state, container) == "false no")
                let after = try await docker.type(
                    "mesh", "exec", "files", "busybox", "sh", "-c", listing + "; echo 3 >>rows")
                #expect(after == before.replacingOccurrences(of: "\n1\n", with: "\n1\n2\n"))

                try await docker.type("mesh", "down")
                #expect(
                    try await docker.type("mesh", "apply", "--from-docker").contains(
                        "nothing is copied again"))
                #expect(
                    try await docker.type("mesh", "exec", "files", "busybox", "cat", "/files/rows")
                        == "1\n2\n3")
                #expect(try await docker.type("docker", "volume", "ls", "-q").contains("shop_files"))
                try await docker.type("mesh", "down")
            }
        }
    }

    @Test("up, start, cp and down do what they do in docker compose", arguments: Setting.one)
    func habits(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let image = try await ImageMaker(mesh: mesh).make("small", ["busybox", "tar"])
            try await type(mesh, "mesh image import \(image) small")
            try mesh.write(
                """
                services:
                  db: {\(Self.sleeper), container_name: store, volumes: [data:/data]}
                  side: {\(Self.sleeper), network_mode: "container:store"}
                  web: {image: small, command: [busybox, sh, -c, "echo hello; exec busybox sleep 9999"], stop_signal: SIGKILL,
                    depends_on: [db], ports: ["127.0.0.1::80"]}
                  other: {\(Self.sleeper)}
                volumes: {data: {}}

                """, to: "shop/compose.yaml")
            func states() async throws -> [String] {
                try JSON(parsing: try await shell(mesh, "mesh ps --json").output)["workloads"].list.map {
                    "\($0["workload"].text ?? "") \($0["state"].text ?? "")"
                }
            }
            let attached = try mesh.start(
                ["env", "--chdir", mesh.work + "/shop", "mesh", "up", "web"], as: "up")
            try await attached.says("hello")
            #expect(try await states() == ["shop/db running", "shop/web running"])
            #expect(try await type(mesh, "mesh ps --json").contains("->80/tcp"))
            attached.process.signal(SIGINT)
            #expect(try await attached.outcome().ending == .exited(130))
            #expect(try await states() == ["shop/db stopped", "shop/web stopped"])
            try await type(mesh, "mesh start db")
            #expect(try await states() == ["shop/db running", "shop/web stopped"])
            try await type(mesh, "mesh up -d")

            let copies = """
                mkdir -p tree/inner back; echo one >'tree/inner/a b'
                mesh cp tree other:/; mesh cp tree other:/new; mesh cp 'tree/inner/a b' other:/new/c,d; mesh cp tree/. other:/new/inner
                mesh cp other:/new back; mesh cp other:/tree/inner/'a b' back/file; find back -type f | sort | xargs -d '\\n' grep -c one
                """
            #expect(
                try await type(mesh, copies)
                    == "back/file:1\nback/new/c,d:1\nback/new/inner/a b:1\nback/new/inner/inner/a b:1")
            #expect(try await shell(mesh, "mesh cp other:/none .").ending == .exited(1))

            try await type(mesh, "mesh down; mesh down")
            #expect(try await states() == [])
            #expect(try await type(mesh, "mesh volume list").contains("shop/data"))
            #expect(
                try await type(mesh, "mesh down -v >/dev/null; mesh volume list")
                    == "No volumes are stored here.")
        }
    }

    @Test(
        "a project sent by MESH_HOST uses the client's variables and secrets, and its binds keep their data",
        arguments: Setting.one)
    func sent(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await importImage(mesh)
            let home = mesh.makeDirectory("server")
            let variables = mesh.environment.filter { $0.key != "HOME" }.map { "\($0.key)='\($0.value)'" }
                .joined(separator: " ")
            try mesh.write(
                "#!/bin/sh\nfor last; do :; done\nexec env -i \(variables) HOME=\(home) sh -c \"cd; $last\"\n",
                to: "laptop/ssh", mode: 0o755)
            let laptop =
                "export MESH_HOST=ssh://server PATH=\(mesh.work)/laptop:$PATH MESH_STATE_DIR=\(mesh.work)/laptop/state"
                + " MESH_RUNTIME_DIR=\(mesh.work)/laptop/run WORD='it'\\''s $here' SECRET=hidden; "
            try mesh.write(
                """
                services:
                  web: {\(Self.sleeper), environment: [WORD], env_file: ../shared.env, secrets: [key],
                    volumes: [./data:/data, ./html:/html:ro]}
                secrets: {key: {x-mesh: {command: [printenv, SECRET]}}}

                """, to: "shop/compose.yaml")
            try await type(
                mesh,
                "mkdir data html; echo first >data/rows; echo 1 >html/page; echo 1 >html/old; echo FAR=above >../shared.env"
            )
            let place = home + "/mesh-projects/shop/files/of/shop"
            #expect(try await type(mesh, laptop + "mesh plan").contains("./data is created as \(place)/data"))
            #expect(!FileManager.default.fileExists(atPath: home + "/mesh-projects/shop"))

            try await type(mesh, laptop + "mesh apply")
            let look =
                "mesh exec web busybox sh -c 'echo \"$WORD\" $FAR; cat /run/secrets/key /data/rows /html/*'"
            #expect(try await type(mesh, laptop + look) == "it's $here above\nhidden\nfirst\n1\n1")
            try await type(mesh, laptop + "echo second | mesh exec -i web busybox sh -c 'cat >/data/rows'")
            try await type(mesh, laptop + "echo 2 >html/page; rm html/old; echo third >data/rows; mesh up -d")
            #expect(try await type(mesh, laptop + look) == "it's $here above\nhidden\nsecond\n2")
            #expect(
                try await shell(mesh, laptop + "mesh exec web busybox sh -c 'exit 7'").ending == .exited(7))

            let edited = try await shell(mesh, laptop + "echo edited >\(place)/html/page; mesh apply")
            #expect(
                edited.ending == .exited(1) && edited.error.contains("was changed on this host"), "\(edited)")
            try await type(mesh, laptop + "mesh stop compose.yaml; mesh start; mesh down")
            #expect(try await type(mesh, "cat \(place)/data/rows; ls \(mesh.work)/laptop") == "second\nssh")
        }
    }
}
