// Images out of registries and files.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct RegistryTests {
    @Test(
        "a launch pulls what isn't there; two at once don't disturb each other",
        arguments: Effort.first(of: Setting.pairs))
    func pulls(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let (_, registry) = try await Registry(mesh: mesh).start()
            let layout = try await ImageMaker(mesh: mesh).make("small", config: ["config.cmd=hostname"])
            try await Registry(mesh: mesh).push(layout, "\(registry)/shop/small:1", "--format", "v2s2")
            let launches = try (0..<3).map { number in
                try mesh.start(
                    [
                        "mesh-launch", "--datapath", mesh.datapath.rawValue, "--name", "w\(number)",
                        "--image",
                        "\(registry)/shop/small:1",
                    ], as: "w\(number)")
            }
            for (number, launch) in launches.enumerated() {
                let outcome = try await launch.outcome()
                #expect(outcome.output == "w\(number)\n", "\(outcome)")
            }
            let listed = try JSON(parsing: try await mesh.host("mesh", "image", "list", "--json").output)
            #expect(
                listed["images"].list.map { $0["name"].text } == ["\(registry)/shop/small:1"], "\(listed)")
            let coming = try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/images/coming")
            #expect(coming.isEmpty, "\(coming)")
            let none = try await mesh.host(
                "mesh", "image", "pull", "\(registry)/shop/none", "\(registry)/shop/small:1")
            #expect(none.ending == .exited(1) && none.error.contains("has no"), "\(none)")
            #expect(none.output.contains("shop/small:1: pulled"), "\(none)")
        }
    }

    @Test(
        "a pull rewrites no shared blob in place, and downloads no layer that a killed pull left",
        arguments: Setting.one)
    func sharedBlobs(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let (_, registry) = try await Registry(mesh: mesh).start()
            let name = "\(registry)/small:1"
            try await Registry(mesh: mesh).push(try await ImageMaker(mesh: mesh).make("small"), name)
            let script = """
                images=\(mesh.state)/images
                mesh image pull \(name) >&2
                cp -al $images/blobs/sha256 before && touch -d 2001-01-01 before/*
                mkdir -p $images/coming/1-1/blobs/sha256
                find $images/blobs -type f -size +100k -exec mv -t $images/coming/1-1/blobs/sha256 {} +
                find registry -path '*blobs*' -name data -size +100k -exec truncate -s 10 {} +
                mesh image pull \(name) >&2
                find before -type f -newermt 2002-01-01
                diff -r before $images/blobs/sha256
                """
            let outcome = try await mesh.host("bash", "-ec", script)
            #expect(outcome.isSuccess && outcome.output.isEmpty, "\(outcome)")
        }
    }

    @Test("a registry's password is asked for, and logins of docker hold here, too", arguments: Setting.one)
    func logins(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let (_, registry) = try await Registry(mesh: mesh).start(password: true)
            let layout = try await ImageMaker(mesh: mesh).make("small")
            try await Registry(mesh: mesh).push(layout, "\(registry)/small:1", "--dest-creds", "anna:secret")
            let name = "\(registry)/small:1"
            let refused = try await mesh.host("mesh", "image", "pull", name)
            #expect(refused.ending == .exited(1) && refused.error.contains("--login USER"), "\(refused)")
            for (password, isRight) in [("wrong", false), ("secret", true)] {
                let input = open(try mesh.write(password + "\n", to: password), O_RDONLY | O_CLOEXEC)
                defer { close(input) }
                let pulled = try await mesh.start(
                    ["mesh", "image", "pull", "--login", "anna", name], as: "pull", input: input
                ).outcome()
                #expect(pulled.isSuccess == isRight, "\(pulled)")
            }
            #expect(try await mesh.host("mesh", "image", "remove", name).isSuccess)
            let login = "{\"auths\":{\"\(registry)\":{\"auth\":\"YW5uYTpzZWNyZXQ=\"}}}"
            try mesh.write(login, to: (mesh.environment["HOME"] ?? "") + "/.docker/config.json")
            #expect(try await mesh.host("mesh", "image", "pull", name).isSuccess)
        }
    }

    @Test(
        "a wrong-architecture image, an unresponsive registry and a truncated download are reported, and leave no partial image",
        arguments: Setting.one)
    func troubles(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            let other = try await maker.make("other", ["sh"], config: ["architecture=s390x"])
            let foreign = try await mesh.host("mesh", "image", "import", other, "other")
            #expect(foreign.ending == .exited(1) && foreign.error.contains("s390x"), "\(foreign)")
            // A registry that takes connections, and says nothing.
            let silent = try mesh.start(
                try mesh.python(
                    "silent",
                    """
                    import socket, time
                    s = socket.socket(); s.bind(("127.0.0.1", 0)); s.listen(); print(s.getsockname()[1], flush=True)
                    time.sleep(1000)
                    """), as: "silent")
            let port = try await awaited("its port") { Int(silent.output.split(separator: "\n").first ?? "") }
            let slow = try await mesh.host("mesh", "image", "pull", "--patience", "1", "127.0.0.1:\(port)/x")
            #expect(slow.ending == .exited(1) && slow.error.contains("timed out after"), "\(slow)")
            // A registry whose blobs are cut short on its disk.
            let (_, registry) = try await Registry(mesh: mesh).start()
            let layout = try await maker.make("small")
            try await Registry(mesh: mesh).push(layout, "\(registry)/small:1")
            let cut = try await mesh.host(
                "bash", "-c",
                "find \(mesh.work)/registry -path '*blobs*' -name data -size +100k -exec truncate -s 100000 {} +"
            )
            #expect(cut.isSuccess)
            let broken = try await mesh.host("mesh", "image", "pull", "\(registry)/small:1")
            #expect(broken.ending == .exited(1) && !broken.error.isEmpty, "\(broken)")
            let launched = try await mesh.host("mesh-launch", "--image", "\(registry)/small:1", "--", "id")
            #expect(
                launched.ending == .exited(125) && launched.error.contains("cannot pull the image"),
                "\(launched)")
            for directory in ["coming", "names", "trees"] {
                let left = try FileManager.default.contentsOfDirectory(
                    atPath: "\(mesh.state)/images/\(directory)")
                #expect(left.isEmpty, "\(directory): \(left)")
            }
        }
    }

    @Test("a full disk is told, and what was there still runs", arguments: [Setting(.veth, .root)])
    func full(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            let small = try await maker.make("small", ["hostname"], config: ["config.cmd=hostname"])
            let large = try await maker.make("large", more: "head -c 30000000 /dev/urandom >noise")
            let script = """
                mkdir -p \(mesh.state) && mount -t tmpfs -o size=24m,mode=700 none \(mesh.state) && mesh image import \(small) small
                mesh image import \(large) large; echo "code $?"; mesh image list --json
                mesh-launch --name one --image small; mesh node stop >/dev/null
                """
            let outcome = try await mesh.host("unshare", "-m", "bash", "-c", script)
            #expect(
                outcome.error.contains("the disk is full") && outcome.output.contains("code 1"), "\(outcome)")
            #expect(
                !outcome.output.contains("large:latest") && outcome.output.hasSuffix("one\n"), "\(outcome)")
        }
    }

    @Test(
        "docker, podman and plain tar archives are imported, also from standard input", arguments: Setting.one
    )
    func files(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let layout = try await ImageMaker(mesh: mesh).make("small", config: ["config.cmd=hostname"])
            for (place, file) in [
                ("docker-archive:\(mesh.work)/docker.tar:shop/docker:1", "docker.tar"),
                ("oci-archive:\(mesh.work)/podman.tar:localhost/podman:1", "podman.tar"),
            ] {
                let saved = try await mesh.host("skopeo", "copy", "oci:\(layout):1", place)
                try #require(saved.isSuccess, "\(saved)")
                #expect(try await mesh.host("mesh", "image", "import", file).isSuccess)
            }
            // The largest blob is the image's only layer.
            let extract = "gzip -dc $(ls -S \(layout)/blobs/sha256/* | head -n 1) >tree.tar"
            try #require(try await mesh.host("sh", "-c", extract).isSuccess)
            let input = open("\(mesh.work)/tree.tar", O_RDONLY | O_CLOEXEC)
            defer { close(input) }
            let piped = try await mesh.start(
                ["mesh", "image", "import", "-", "piped"], as: "import", input: input
            ).outcome()
            #expect(piped.isSuccess, "\(piped)")
            for (name, command) in [
                ("shop/docker:1", []), ("localhost/podman:1", []), ("piped", ["--", "hostname"]),
            ] {
                let ran = try await mesh.start(
                    ["mesh-launch", "--name", "here", "--image", name] + command, as: "here"
                ).outcome()
                #expect(ran.output == "here\n", "\(name): \(ran)")
            }
            let text = try mesh.write("no image\n", to: "text")
            for path in [text, mesh.work, mesh.work + "/none"] {
                let refused = try await mesh.host("mesh", "image", "import", path)
                #expect(refused.ending == .exited(1) && refused.error.hasPrefix("mesh: "), "\(refused)")
            }
        }
    }
}
