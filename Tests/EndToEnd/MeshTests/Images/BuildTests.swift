// `build:` by buildah, from a directory and from lines in the compose file.

import Foundation
import Testing

@testable import Harness

@Suite("Images that a compose file builds", .scheduled(.medium))
struct BuildTests {
    @Test(
        "a service runs the built image, and a changed build is rebuilt", arguments: [Setting(.veth, .root)])
    func build(_ setting: Setting) async throws {
        try Skip.unlessInstalled("buildah", "busybox", "skopeo", "umoci")
        try await Mesh.with(setting) { mesh in
            let directory = mesh.makeDirectory("shop")
            try FileManager.default.createDirectory(
                atPath: directory + "/app", withIntermediateDirectories: true)
            try FileManager.default.copyItem(
                atPath: try #require(Installed.path(of: "busybox")), toPath: directory + "/app/busybox")
            let lines = """
                FROM scratch AS base
                ARG WORD=none
                COPY busybox /bin/busybox
                COPY busybox /bin/sh
                RUN busybox echo "built with $WORD" >/said
                FROM base AS last
                CMD ["busybox", "cat", "/said"]
                FROM scratch AS other

                """
            try lines.write(toFile: directory + "/app/Dockerfile", atomically: true, encoding: .utf8)
            let environment = try storage(mesh)
            func apply(_ word: String, _ options: [String] = []) async throws -> String {
                try mesh.write(
                    """
                    services:
                      web:
                        build: {context: ./app, target: last, args: {WORD: \(word)}}
                      inline:
                        build:
                          context: ./app
                          dockerfile_inline: |
                            FROM scratch
                            COPY busybox /bin/busybox
                            CMD ["busybox", "echo", "from lines"]
                    """, to: "shop/compose.yaml")
                let applied = try await mesh.start(
                    ["mesh", "apply", directory] + options, as: "apply",
                    environment: environment
                ).outcome(
                    within: .seconds(120))
                #expect(applied.isSuccess, "\(applied)")
                return try await mesh.host("mesh", "logs", "shop/web").output
            }
            #expect(try await apply("care").hasPrefix("built with care\n"))
            try await eventually("the built program's output") {
                try await mesh.host("mesh", "logs", "shop/inline").output.hasPrefix("from lines\n")
            }
            #expect(try await apply("haste", ["--pull"]).hasSuffix("built with haste\n"))
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
        }
    }

    /// Gives buildah a storage that is removed with the test.
    func storage(_ mesh: Mesh) throws -> [String: String] {
        let lines = """
            [storage]
            driver = "vfs"
            graphroot = "\(mesh.work)/storage"
            runroot = "\(mesh.work)/storage-run"
            """
        return [
            "CONTAINERS_STORAGE_CONF": try mesh.write(lines, to: "storage.conf"),
            "BUILDAH_ISOLATION": "chroot",
        ]
    }

    @Test(
        "a project is built as by docker: from another directory, on real base images", arguments: Setting.one
    )
    func likeDocker(_ setting: Setting) async throws {
        try Skip.unlessInstalled("buildah")
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            guard maker.hasIdentities else { try Skip.now("buildah needs subordinate ids") }
            let (_, registry) = try await Registry(mesh: mesh).start()
            let layout = try await maker.make("base", ["sh", "cat", "sleep"])
            try await Registry(mesh: mesh).push(layout, "\(registry)/library/nginx:1")
            try #require(try await mesh.host("mesh", "image", "import", layout, "imported").isSuccess)
            let mirror = "[[registry]]\nprefix = \"docker.io\"\nlocation = \"\(registry)\"\ninsecure = true\n"
            let directory = (mesh.environment["HOME"] ?? "") + "/.config/containers/registries.conf.d"
            try #require(try await mesh.host("mkdir", "-p", directory).isSuccess)
            for (name, text) in [
                directory + "/mirror.conf": mirror, "Dockerfile": "wrong\n", "shop/shared/word": "one\n",
                "shop/Dockerfile":
                    "FROM nginx:1\nHEALTHCHECK --interval=1s CMD cat /data/file\nCMD sleep 1000\n",
                "shop/web/Dockerfile": """
                ARG BASE=shop-db
                FROM imported AS first
                COPY --link --from=shared word /word
                FROM $BASE
                COPY --from=first /word /word
                """,
                "shop/compose.yaml": """
                services:
                  web:
                    build: {context: web, dockerfile: Dockerfile, additional_contexts: {shared: ./shared}}
                    depends_on: {db: {condition: service_healthy}}
                  db: {build: {cache_from: ["app:latest"]}, stop_grace_period: 1s}
                """,
            ] { try mesh.write(text, to: name) }
            let environment = try storage(mesh)
            func apply() async throws -> String {
                let applied = try await mesh.host(
                    "mesh", "apply", "--build", "shop", environment: environment, within: .seconds(240))
                try #require(applied.isSuccess, "\(applied)")
                return applied.output
            }
            _ = try await apply()
            #expect(try await mesh.host("mesh", "exec", "web", "cat", "/word").output == "one\n")
            try mesh.write("two\n", to: "shop/shared/word")
            #expect(try await apply().contains("shop/db: running, nothing changed"))
            #expect(try await mesh.host("mesh", "exec", "web", "cat", "/word").output == "two\n")
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
        }
    }
}
