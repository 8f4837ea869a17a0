// A service that mounts docker's socket, asked by docker's own clients.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct DockerAPITests {
    private static func shop(user: String = "0", colour: String = "red", hosts: [String] = ["", ""]) -> String
    {
        """
        services:
          viewer:
            image: box
            user: "\(user)"
            command: sleep 1000
            stop_grace_period: 1s
            volumes: [/var/run/docker.sock:/var/run/docker.sock:ro]
            x-mesh: {hosts: [\(hosts[0])]}
          web:
            image: box
            container_name: front
            command: [sh, -c, "echo out; echo err >&2; exec sleep 1000", --password=hunter2]
            stop_grace_period: 1s
            environment: {TOKEN: hunter2}
            labels: {colour: \(colour)}
            x-mesh: {hosts: [\(hosts[1])]}

        """
    }

    private static let programs = ["sh", "sleep", "curl"]
    private static let curl = [
        "exec", "shop/viewer", "curl", "-sS", "--unix-socket", "/var/run/docker.sock",
    ]

    private static let client = """
        import docker, sys
        client = docker.DockerClient("unix://" + sys.argv[1], version="auto")
        assert client.ping()
        assert sorted(c.name for c in client.containers.list(all=True)) == ["front", "shop-viewer-1"]
        [web] = client.containers.list(filters={"label": "colour=red"})
        assert web.status == "running" and web.image.tags == ["box:latest"], web.image.tags
        assert "hunter2" not in str([web.attrs, client.api.containers(), web.image.attrs, client.info()])
        assert next(web.logs(stream=True, follow=True, stderr=False)) == b"out\\n"
        assert next(web.logs(stream=True, follow=True, stdout=False)) == b"err\\n"
        assert next(web.stats(decode=True))["memory_stats"]["usage"] > 0
        for status, call in [
            (403, web.stop), (403, web.remove), (403, lambda: web.exec_run("sh")),
            (403, lambda: client.containers.create("box")), (404, lambda: web.get_archive("/etc")),
            (404, lambda: client.containers.get("shop-two-web-1")), (404, lambda: client.api.logs("shop-two/web")),
        ]:
            try:
                call()
                sys.exit(f"{call} was carried out")
            except docker.errors.APIError as error:
                assert error.status_code == status, error
        events = client.events(decode=True)
        print("listens", flush=True)
        for event in events:
            facts = event["Actor"]["Attributes"]
            print(event["Action"], facts["name"], facts.get("colour"), flush=True)
        """

    @Test(
        "the Docker API is read-only, shows only its own project, hides variables, and outlives the runner",
        arguments: Setting.one)
    func project(_ setting: Setting) async throws {
        try Skip.unlessPython("docker")
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add("box", DockerAPITests.programs)
            let user = maker.hasIdentities ? "33" : "0"
            let file = try mesh.write(DockerAPITests.shop(user: user), to: "shop/compose.yaml")
            let other = try mesh.write(
                "services: {web: {image: box, command: sleep 1000, stop_grace_period: 1s}}",
                to: "shop-two/compose.yaml")
            for file in [other, file] { #expect(try await mesh.host("mesh", "apply", file).isSuccess) }
            func names() async throws -> [String] {
                let words = ["mesh"] + DockerAPITests.curl + ["http://localhost/containers/json?all=1"]
                let answer = try await mesh.start(words, as: "curl").outcome()
                return ((try? JSON(parsing: answer.output))?.list ?? []).flatMap { $0["Names"].strings }
                    .sorted()
            }
            #expect(try await names() == ["/front", "/shop-viewer-1"])
            let socket = try #require(
                mesh.instanceDirectories.map { $0 + "/api.sock" }.first { access($0, F_OK) == 0 })
            let script = try mesh.write(DockerAPITests.client, to: "client.py")
            let client = try mesh.start(["/usr/bin/python3", script, socket], as: "client")
            try await client.says("listens")
            try await mesh.awaitConfinedParser(of: "docker-api", at: socket)
            if let docker = Installed.path(of: "docker") {
                let listed = try await mesh.host(docker, "-H", "unix://" + socket, "logs", "front")
                #expect(listed.output == "out\n" && listed.error == "err\n", "\(listed)")
            }

            for runner in try mesh.processes(of: "mesh-runner") { kill(pid_t(runner), SIGKILL) }
            #expect(try await mesh.host("mesh", "restart", "shop-two/web").isSuccess)
            try mesh.write(DockerAPITests.shop(user: user, colour: "blue"), to: "shop/compose.yaml")
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            try await client.says("start front blue")
            #expect(
                client.output
                    == "listens\ndie front red\ndestroy front red\ncreate front blue\nstart front blue\n")

            // The launcher starts another server.
            for server in try mesh.processes(of: "mesh")
            where ProcessFile.read("/proc/\(server)/cmdline").contains("docker-api") {
                kill(pid_t(server), SIGKILL)
            }
            _ = try await client.outcome()
            try await eventually("an answer") { try await names().count == 2 }
            for file in [file, other] { #expect(try await mesh.host("mesh", "rm", file).isSuccess) }
        }
    }

    @Test("the Docker API on one host shows the project's services on all hosts")
    func hosts() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            _ = try await hosts[1].does(["join", try await hosts[0].invite("--may-run", "*/*")])
            try await ImageMaker(mesh: hosts[0].mesh).add("box", DockerAPITests.programs)
            let names = [try await hosts[1].ownName(), try await hosts[0].ownName()]
            let file = try hosts[0].mesh.write(DockerAPITests.shop(hosts: names), to: "shop/compose.yaml")
            _ = try await hosts[0].does(["apply", file])
            try await eventually("the service of the other host") {
                let answer = try await hosts[1].does(
                    DockerAPITests.curl + ["http://localhost/containers/front/json"])
                let labels = try JSON(parsing: answer)["Config"]["Labels"]
                return labels["mesh.host"].text == names[1] && labels["colour"].text == "red"
            }
            try await eventually("its log") {
                let route = "http://localhost/containers/front/logs?stdout=1"
                return try await hosts[1].does(DockerAPITests.curl + [route]).hasSuffix("\u{4}out\n")
            }
            try await eventually("its memory") {
                let route = "http://localhost/containers/front/stats?stream=0&one-shot=1"
                let answer = try await hosts[1].does(DockerAPITests.curl + [route])
                return try JSON(parsing: answer)["memory_stats"]["usage"].number ?? 0 > 0
            }
            _ = try await hosts[0].does(["rm", file])
        }
    }
}
