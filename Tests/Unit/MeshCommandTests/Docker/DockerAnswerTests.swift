import Applications
import Identity
import Orders
import Primitives
import SeededInput
import Testing
import Workloads

@testable import DockerAPI
@testable import HostSupport
@testable import StatusPage

@Suite struct DockerAnswerTests {
    private static func container(
        _ name: String = "web", _ state: DockerContainer.State = .running, run: Int = 1, restarts: Int = 0
    ) throws -> DockerContainer {
        var container = DockerContainer(Slot(try WorkloadName(namespace: "shop", name: name)))
        container.state = state
        container.run = run
        container.restarts = restarts
        container.ownLabels = ["tier=\(name)"]
        return container
    }

    @Test("events tell each difference once")
    func events() throws {
        func actions(_ old: DockerContainer?, _ new: DockerContainer?) -> [String] {
            DockerEventStream.changes(from: old.map { [$0] } ?? [], to: new.map { [$0] } ?? []).map(\.action)
        }
        let web = try Self.container()
        let failed = try Self.container("web", .restarting, run: 0)
        var (healthy, moved) = (web, web)
        healthy.health = .healthy
        moved.host = "b"
        #expect(actions(web, web) == [] && actions(healthy, healthy) == [] && actions(failed, failed) == [])
        #expect(actions(nil, web) == ["create", "start"] && actions(web, nil) == ["die", "destroy"])
        #expect(actions(web, try Self.container(run: 2)) == ["die", "start"])
        #expect(actions(web, moved) == ["die", "start"] && actions(web, failed) == ["die"])
        var (reloaded, replaced) = (moved, moved)
        (reloaded.run, replaced.run, replaced.since) = (2, 2, 60)
        #expect(actions(moved, reloaded) == [] && actions(moved, replaced) == ["die", "start"])
        #expect(actions(web, healthy) == ["health_status: healthy"])
        #expect(
            actions(failed, try Self.container("web", .restarting, run: 0, restarts: 1)) == ["start", "die"])
    }

    @Test(
        "lists follow docker's parameters",
        arguments: [
            ("", ["web"]), ("all=1", ["job", "web"]), ("limit=1", ["job"]),
            ("filters=%7B%22status%22%3A%5B%22exited%22%5D%7D", ["job"]),
            (#"all=true&filters={"label":{"tier=web":true,"tier":true}}"#, ["web"]),
            (#"filters={"label":["tier=web","other"]}"#, []),
            (#"all=1&filters={"name":["^/shop-job-1$"]}"#, ["job"]),
        ])
    func lists(query: String, services: [String]) throws {
        let request = try #require(
            DockerRequest(parsing: Array("GET /containers/json?\(query) HTTP/1.1".utf8)))
        let list = DockerAPI.containerListJSON(
            [try Self.container(), try Self.container("job", .exited)], request)
        #expect(list.list.compactMap { $0["Labels"]["com.docker.compose.service"].text } == services)
    }

    @Test("a filter that isn't known is refused", arguments: ["[", #"{"volume":["a"]}"#])
    func unknownFilters(text: String) {
        #expect(throws: CommandError.self) { try DockerFilters(text, known: DockerFilters.ofContainers) }
    }

    @Test("labels go into specs only beside the socket, and are no part of a version")
    func labels() throws {
        func plan(_ socket: String) throws -> [[String]] {
            try ComposeFiles.plan("services: {a: {image: a, \(socket)}, b: {image: b, labels: [x=1]}}")
                .workloads
                .map(\.labels)
        }
        #expect(try plan("tty: false") == [[], []])
        for socket in ["use_api_socket: true", "volumes: [\"/run/user/1000/podman/podman.sock:/s\"]"] {
            #expect(try plan(socket).last == ["x=1", "com.docker.compose.service=b"])
        }
        var spec = WorkloadSpec(
            workload: try Self.container().slot.workload, configuration: [], source: "", directory: "/")
        let version = spec.versionHash(restartCount: 0)
        spec.labels = ["x=1"]
        #expect(
            try WorkloadSpec(canonical: spec.encoded()) == spec
                && spec.versionHash(restartCount: 0) == version)
    }
}

@Suite struct HTTPMutationTests {
    private static let property: Mutations.Property = (
        "http-request",
        { bytes in
            guard let request = HTTPRequest(parsing: bytes), let docker = DockerRequest(parsing: bytes),
                let name = try? WorkloadName(namespace: "shop", name: "web")
            else { return }
            let container = DockerContainer(Slot(name))
            precondition((try? HTTPRequest(item: CBOR(canonical: request.item.encoded()))) == request)
            precondition((try? DockerRequest(item: CBOR(canonical: docker.item.encoded()))) == docker)
            _ = DockerAPI.containerListJSON([container], docker)
            _ = try? DockerLogs(docker, of: container, among: [])
            _ = StatusPageAuthenticator.hasLoopbackHostHeader(request)
            if case .logs(let workload)? = StatusPageReport("logs", about: request.query["name"]) {
                precondition(!"\(workload)".hasPrefix("-") && !"\(workload)".contains("*"))
            }
        }
    )

    @Test("no damage to a request ends the page or the Docker API")
    func mutations() throws {
        let requests = [
            #"GET /v1.47/containers/json?all=1&limit=2&filters={"name":["^/?a$"]} HTTP/1.1"#,
            "GET /a%2Fb/logs?stdout=1&since=1767225600.5&tail=5&name=shop%2Fweb HTTP/1.1\r\nHost: localhost:80",
        ]
        try Mutations.check("http-request", of: [Self.property], from: requests.map { Array($0.utf8) })
    }
}
