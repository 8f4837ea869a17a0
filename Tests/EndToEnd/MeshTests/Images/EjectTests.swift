// `mesh eject`, and docker compose on what it leaves.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Migration back to Docker", .scheduled(.busy))
struct EjectTests {
    private static let bin = DataTests.postgres + "/bin"

    /// Files of all kinds and of three owners, and a word in two volumes that have no name.
    private static let filling = """
        set -e; cd /files; echo alice >customers; ln customers again; ln -s ../../../.. up; mkfifo queue
        echo odd >'a, b'; mkdir closed; chown 999:998 closed .; chmod 700 closed; chmod 4750 customers
        echo one >/nameless/word; echo two >/srv/word
        """
    private static let listing =
        "cd /files; stat -c '%N %F %a %u:%g %h' . * | sort; cat customers /nameless/word /srv/word"

    private static let project = """
        services:
          db:
            image: shop
            user: www-data
            command: [sh, /database]
            stop_signal: SIGINT
            network_mode: none
            volumes: [data:/data]
          files:
            image: small
            command: [busybox, sleep, "9999"]
            stop_signal: SIGKILL
            network_mode: none
            volumes: [files:/files, /nameless]
            x-mesh: {copies: 2}
          beside:
            image: small
            command: [busybox, sh, -c, "echo run >>/srv/word; exec busybox sleep 9999"]
            stop_signal: SIGKILL
            network_mode: service:files
        volumes: {data: {}, files: {name: own-name}}

        """

    private let inMesh = ["mesh", "exec"]
    private let inDocker = [DockerEngine.compose, "exec", "-T"]

    /// Adds a row, and counts them.
    private func order(_ docker: DockerEngine, _ exec: [String]) async throws -> String {
        let ready = exec + ["db", Self.bin + "/pg_isready", "-h", "127.0.0.1"]
        try await eventually("the database", within: .seconds(120)) {
            try await docker.run(ready).isSuccess
        }
        let sql =
            "create table if not exists t (n int); insert into t values (1); select count(*) from t"
        let words = [
            "db", Self.bin + "/psql", "-qAt", "-h", "127.0.0.1", "-U", "shop", "postgres", "-c",
            sql,
        ]
        return try await docker.run(exec + words).line
    }

    private func files(_ docker: DockerEngine, _ exec: [String], _ script: String) async throws -> String {
        let outcome = try await docker.run(exec + ["files", "busybox", "sh", "-c", script])
        #expect(outcome.isSuccess, "\(outcome)")
        return outcome.line
    }

    @Test(
        "mesh eject exports a database and all files intact, twice, and neither mesh nor docker loses data",
        arguments: Setting.one)
    func whole(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            guard ImageMaker(mesh: mesh).hasIdentities else {
                try Skip.now("the user has no subordinate ids")
            }
            try await DockerEngine.with(mesh) { docker in
                try await docker.type(
                    "mesh", "image", "import", try await DataTests().shopImage(mesh), "shop")
                let small = try await ImageMaker(mesh: mesh).make(
                    "small", ["busybox"], config: ["config.volume=/srv"])
                try await docker.type(
                    "skopeo", "--insecure-policy", "copy", "--dest-compress-format=zstd", "oci:\(small):1",
                    "oci:\(small).zstd:1")
                try await docker.type("mesh", "image", "import", small + ".zstd", "small")
                try mesh.write(Self.project, to: "shop/compose.yaml")
                try await docker.type("mesh", "apply")
                #expect(try await order(docker, inMesh) == "1")
                let before = try await files(docker, inMesh, Self.filling + "\n" + Self.listing)
                #expect(
                    before.contains("closed directory 700 999:998") && before.hasSuffix("alice\none\ntwo"))

                let silent = try await docker.run(["mesh", "eject"], socket: "none.sock")
                #expect(
                    silent.ending == .exited(1) && silent.error.contains("nothing was changed"), "\(silent)")
                #expect(
                    try await docker.type("mesh", "eject", "--dry-run").contains("shop/db: would be stopped"))
                #expect(try await docker.type("docker", "volume", "ls", "-q") == "")
                #expect(try await order(docker, inMesh) == "2")

                let said = try await docker.type("mesh", "eject")
                #expect(
                    said.contains("x-mesh of files: copies") && said.hasSuffix("docker compose up -d"),
                    "\(said)")
                try await docker.type("docker-compose", "up", "-d")
                #expect(try await order(docker, inDocker) == "3")
                #expect(try await files(docker, inDocker, Self.listing) == before)
                #expect(
                    try await docker.type("docker-compose", "logs", "db").contains("system was shut down at"))

                #expect(
                    try await docker.run(inDocker + ["beside", "busybox", "cat", "/srv/word"]).line
                        == "run\nrun")

                let again = try JSON(parsing: try await docker.type("mesh", "eject", "--json"))["steps"].list
                #expect(
                    again.count == 5 && again.allSatisfy { $0["outcome"].text?.hasSuffix("already") == true })
                #expect(try await order(docker, inDocker) == "4")

                try await comeBackAndLeave(docker, files: before)
                try await docker.type("mesh", "rm", "shop/*")
            }
        }
    }

    /// mesh has the data of the first eject. Docker's differ by now, and are kept.
    private func comeBackAndLeave(_ docker: DockerEngine, files before: String) async throws {
        try await docker.type("docker-compose", "stop")
        try await docker.type("mesh", "apply")
        #expect(try await order(docker, inMesh) == "3")
        for (options, advice) in [([], "--replace"), (["--replace"], "docker rm --force")] {
            let refused = try await docker.run(["mesh", "eject"] + options)
            #expect(refused.ending == .exited(1) && refused.error.contains(advice), "\(refused)")
        }
        try await docker.type("docker-compose", "down")
        try await docker.type("mesh", "eject", "--replace")
        try await docker.type("docker-compose", "up", "-d")
        #expect(try await order(docker, inDocker) == "4")
        #expect(try await files(docker, inDocker, Self.listing) == before)
        let aside = try await docker.type(
            "docker", "volume", "ls", "-q", "-f", "name=own-name.before-")
        #expect(
            try await docker.type(
                "docker", "run", "--rm", "--network=none", "-v", aside + ":/v", "small", "busybox",
                "cat",
                "/v/customers") == "alice")
    }

    @Test("a built image keeps its health check; a full disk and a kill leave no half copy in use")
    func badDays() async throws {
        try Skip.unlessInstalled("buildah", "busybox", "skopeo", "umoci")
        try await Mesh.with(Setting(.veth, .root)) { mesh in
            try await DockerEngine.with(mesh, disk: "48m") { docker in
                try await docker.type("cp", try #require(Installed.path(of: "busybox")), "busybox")
                try mesh.write(
                    """
                    FROM scratch
                    COPY busybox /bin/busybox
                    HEALTHCHECK --interval=1s CMD ["busybox", "true"]
                    CMD ["busybox", "sleep", "9999"]

                    """, to: "shop/Dockerfile")
                try mesh.write(
                    """
                    services:
                      app: {build: ., network_mode: none, stop_signal: SIGKILL, volumes: ["first:/first", "big:/big"]}
                    volumes: {first: {}, big: {}}

                    """, to: "shop/compose.yaml")
                let storage = try BuildTests().storage(mesh)
                #expect(
                    try await docker.run(["env"] + storage.map { "\($0)=\($1)" } + ["mesh", "apply"])
                        .isSuccess)
                let shell = ["mesh", "exec", "app", "busybox", "sh", "-c"]
                #expect(
                    try await docker.run(shell + ["busybox head -c 60000000 /dev/zero >/big/file"]).isSuccess)

                let full = try await docker.run(["mesh", "eject"])
                #expect(full.ending == .exited(1) && full.error.contains("no space left"), "\(full)")
                #expect(try await docker.type("docker", "volume", "ls", "-q") == "")
                try await eventually("the service to go on") {
                    try await docker.run(shell + ["busybox truncate -s 1000000 /big/file"]).isSuccess
                }

                let killer = try mesh.write(
                    """
                    #!/bin/sh
                    [ "$1" = cp ] && docker volume ls -q | grep -qx shop_big || exec docker "$@"
                    head -c 300000 | docker "$@"; kill -KILL $PPID

                    """, to: "killer", mode: 0o755)
                #expect(try await !docker.run(["mesh", "eject", "--docker", killer]).isSuccess)
                let said = try await docker.type("mesh", "eject")
                #expect(
                    said.contains("shop_first is already up to date")
                        && said.contains("copied to docker's volume shop_big")
                )
                #expect(try await docker.type("docker", "volume", "ls", "-q") == "shop_big\nshop_first")

                try await docker.type("docker-compose", "up", "-d", "--no-build")
                let size = ["exec", "-T", "app", "busybox", "stat", "-c", "%s", "/big/file"]
                #expect(try await docker.run([DockerEngine.compose] + size).line == "1000000")
                try await eventually("the image's health check") {
                    try await docker.type("docker", "ps", "--format", "{{.Status}}").contains("(healthy)")
                }
                try await docker.type("mesh", "rm", "shop/*")
            }
        }
    }

    @Test("a volume, a bind and an image come from the host that has them")
    func otherHost() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await DockerEngine.with(a.mesh) { docker in
                let file = """
                    services:
                      app:
                        image: small
                        command: [busybox, sh, -c, "echo run >>/data/file; echo run >>/notes/file; exec busybox sleep 9999"]
                        stop_signal: SIGKILL
                        network_mode: none
                        volumes: [data:/data, ./notes:/notes]
                    volumes: {data: {}}

                    """
                let files = try hosts.map { try $0.mesh.write(file, to: "shop/compose.yaml") }
                try await b.type(
                    "image", "import", try await ImageMaker(mesh: b.mesh).make("small", ["busybox"]), "small")
                try await a.type("apply", try a.sleeper("idle"))
                try await b.type("join", "--host", "b", try await a.invite("--managers"))
                let first = try await a.ownName()
                try await eventually("both hosts") { try await b.mesh("hosts", "cordon", first).isSuccess }
                try await b.type("apply", files[1])
                try await eventually("the order at a") {
                    try await a.type("volume", "list").contains("shop/data")
                }
                let eject = a.entry + ["mesh", "eject"]
                let local = try await docker.run(eject + ["--local", "--dry-run"])
                #expect(local.output.contains("shop/data stays on b"), "\(local)")
                let refused = try await docker.run(eject)
                #expect(refused.ending == .exited(1) && refused.error.contains("cordoned"), "\(refused)")
                try await a.type("hosts", "uncordon", first)
                let done = try await docker.run(eject)
                try #require(done.isSuccess && done.output.contains("moved from b to this host"), "\(done)")
                #expect(try await b.launchers()["shop/app.1"] == nil)
                try await docker.type("docker-compose", "up", "-d")
                try await eventually("both runs in the file") {
                    try await docker.type(
                        "docker-compose", "exec", "-T", "app", "busybox", "cat", "/data/file", "/notes/file")
                        == "from the image\nrun\nrun\nrun\nrun"
                }
                let drained = try await a.mesh("hosts", "drain", first)
                #expect(
                    drained.error.contains("shop was ejected") && !drained.error.contains("moved to"),
                    "\(drained)")
            }
            for host in hosts { await host.stopHard() }
        }
    }
}
