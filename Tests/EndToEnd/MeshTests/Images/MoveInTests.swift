import Testing

@testable import Harness

@Suite("--from-docker moves everything or stops nothing", .scheduled(.busy))
struct MoveInTests {
    private static let idle =
        "image: pg, command: [busybox, sleep, '9999'], stop_signal: SIGKILL, network_mode: none"

    @Test(
        "--from-docker handles mounts and services missing from the file, one-off containers, and two images of one name",
        arguments: Setting.one)
    func projects(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            guard ImageMaker(mesh: mesh).hasIdentities else {
                try Skip.now("the user has no subordinate ids")
            }
            try await DockerEngine.with(mesh) { docker in
                for version in ["15", "17"] {
                    let image = try await ImageMaker(mesh: mesh).make(
                        "pg" + version, ["sh", "busybox"], more: "echo \(version) >version",
                        config: ["config.volume=/srv"])
                    try await docker.type(
                        "skopeo", "--insecure-policy", "copy", "oci:\(image):1",
                        "docker-archive:\(version).tar:pg:latest")
                }
                try await docker.type("docker", "load", "-i", "15.tar")
                try await ProjectShell(mesh: mesh).removingWorkloads {
                    try await leftovers(docker)
                    try await oneOff(docker)
                    try await images(docker)
                }
            }
        }
    }

    private func run(_ script: String, in project: String, _ docker: DockerEngine) async throws -> Outcome {
        try await docker.run(["sh", "-ec", "compose=\(DockerEngine.compose); cd ../\(project); \(script)"])
    }

    private func leftovers(_ docker: DockerEngine) async throws {
        try docker.mesh.write(
            "services:\n  db: {\(Self.idle)}\n  web: {\(Self.idle)}\n  extra: {\(Self.idle), profiles: [prod]}\n",
            to: "p/compose.yaml")
        try docker.mesh.write(
            "services: {db: {volumes: ['data:/data']}}\nvolumes: {data: {}}\n", to: "p/prod.yaml")
        let files = "-f compose.yaml -f prod.yaml --profile prod"
        let started = try await run(
            "$compose \(files) up -d; $compose \(files) exec -T db sh -c 'echo row >/data/f'", in: "p", docker
        )
        try #require(started.isSuccess, "\(started)")
        for (command, name) in [
            ("apply --from-docker --profile prod", "prod.yaml"),
            ("apply --from-docker -f compose.yaml -f prod.yaml", "extra"),
            ("up -d --from-docker \(files) web", "docker runs the service"),
        ] {
            let refused = try await run("mesh " + command, in: "p", docker)
            #expect(!refused.isSuccess && refused.error.contains(name), "\(refused)")
            #expect(try await docker.type("docker", "ps", "-q").split(separator: "\n").count == 3)
        }
        let moved = try await run(
            "mesh apply --from-docker \(files) >&2; mesh exec p/db busybox cat /data/f; mesh rm 'p/*' >&2",
            in: "p", docker)
        #expect(moved.line == "row", "\(moved)")
    }

    /// The further mounts have counterparts that aren't volumes, and must not cause a refusal.
    private func oneOff(_ docker: DockerEngine) async throws {
        try docker.mesh.write(
            """
            services:
              db: {\(Self.idle), secrets: [key], tmpfs: /cache, volumes: ['./key:/conf/:ro', 'placed:/placed']}
            secrets: {key: {file: ./key}}
            volumes: {placed: {driver_opts: {type: none, o: bind, device: '\(docker.mesh.makeDirectory("placed"))'}}}

            """, to: "old/compose.yaml")
        let script = """
            touch key
            { $compose run -T db busybox true; $compose up -d; $compose exec -T db sh -c 'echo rows >/srv/f'; $compose stop
            $compose run -d --name busy db; if mesh apply --from-docker; then exit 1; fi; docker kill busy
            mesh apply --from-docker; } >&2
            mesh exec old/db busybox cat /srv/f
            """
        let moved = try await run(script, in: "old", docker)
        #expect(moved.line == "rows", "\(moved)")
    }

    /// The project `old` has moved in with version 15.
    private func images(_ docker: DockerEngine) async throws {
        try docker.mesh.write("services: {db: {\(Self.idle)}}\n", to: "new/compose.yaml")
        let script = """
            { docker load -i ../shop/17.tar; $compose up -d; mesh apply --from-docker; } >&2
            for project in old new; do
                cd ../$project
                for again in 'mesh apply' 'mesh down; mesh up -d'; do
                    eval "$again" >&2; mesh exec $project/db busybox cat /version
                done
            done
            mesh run db busybox cat /version
            """
        let versions = try await run(script, in: "new", docker)
        #expect(versions.line == "15\n15\n17\n17\n17", "\(versions)")
    }
}
