// `mesh docker-api NAMESPACE DIRECTORY`: the read-only part of Docker's Engine API, for the containers of one project.
//
// Theory of operation
//
//   When a workload first connects to its Docker socket, its launcher starts this process with the listener as standard input.
//   The launcher passes the namespace, so no request can choose another. The process exits after a minute without connections, or
//   with the launcher. Only the routes below are served, and only for GET and HEAD.
//
//   This code has the rights of the host's user. A sandboxed process first parses the workload's bytes into a `DockerRequest`.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Images
import Primitives
import SystemIO
import Workloads

package struct DockerAPI {
    let project: DockerContainerLister
    let usage = RemoteUsageCache()

    /// The API version that is advertised. Clients of any version get the same responses.
    private static let version = "1.47"
    private static let headers = ["Api-Version: \(version)", "Ostype: linux", "Swarm: inactive"]
    static let connectionsMaximum = 128

    package static func serveIfSubcommandMatches(_ words: [String]) {
        guard words.count == 3, words[0] == DockerAPINames.serverSubcommand else { return }
        _ = mesh_close_range(3, .max)
        // On SIGTERM, signal the whole process group if this process leads its session, so that its children exit too.
        signal(SIGTERM) { _ in
            signal(SIGTERM, SIG_DFL)
            kill(getsid(0) == getpid() ? 0 : getpid(), SIGTERM)
        }
        mesh_set_parent_death_signal(SIGTERM)
        chdir("/")
        RunnerClient.forbidStartingRunner()
        let api = DockerAPI(
            project: DockerContainerLister(
                namespace: words[1], instanceDirectory: words[2], paths: .current()))
        let server = HTTPServer(
            listener: dup(STDIN_FILENO), connectionsMaximum: connectionsMaximum, refusesWhenFull: true,
            idleSeconds: 60)
        dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO)
        mesh_release_start_memory()
        server.serveRequests { (request: DockerRequest, connection: Int32) in
            var response = api.respond(to: request, connection)
            response?.headers += headers
            return response
        }
    }

    private static func errorResponse(_ status: HTTPResponse.Status, _ message: String) -> HTTPResponse {
        .json(.object(["message": .text(message)]), status)
    }

    /// Returns the response to a request, or nil if the response was already streamed to `connection`.
    func respond(to request: DockerRequest, _ connection: Int32) -> HTTPResponse? {
        guard request.isReadOnlyMethod else {
            return DockerAPI.errorResponse(
                .forbidden,
                "mesh's Docker API is read-only; use mesh apply, mesh restart or mesh exec on a host")
        }
        if let problem = request.problem { return DockerAPI.errorResponse(.badRequest, problem) }
        let path: [String] = request.path
        switch path.first {
        case "_ping": return HTTPResponse(type: "text/plain; charset=utf-8", body: Array("OK".utf8))
        case "version": return .json(DockerAPI.versionInfo)
        case "info", "containers", "events", "images", "networks": break
        case "services", "tasks", "nodes", "swarm":
            return DockerAPI.errorResponse(.unavailable, "This node is not a swarm manager.")
        default: return DockerAPI.unknown
        }
        let all: [DockerContainer]
        do throws(CommandError) { all = try project.listContainersWaitingForRunner() } catch {
            return DockerAPI.errorResponse(.unavailable, error.description)
        }
        do throws(CommandError) {
            return try dispatchRequest(path: path, request: request, containers: all, connection: connection)
        } catch {
            return DockerAPI.errorResponse(.badRequest, error.description)
        }
    }

    private static let unknown = errorResponse(
        .notFound,
        "mesh's Docker API supports only containers (with logs and stats), events, images and networks")

    private func dispatchRequest(
        path: [String], request: DockerRequest, containers all: [DockerContainer], connection: Int32
    ) throws(CommandError) -> HTTPResponse? {
        func streamResponse(_ type: String, _ send: (ChunkedResponseWriter) -> Void) -> HTTPResponse? {
            guard request.method == "GET" else { return HTTPResponse(type: type) }
            ChunkedResponseWriter(HTTPResponse(type: type, headers: DockerAPI.headers), to: connection).map(
                send)
            return nil
        }
        switch path {
        case ["info"]: return .json(systemInfoJSON(all))
        case ["containers", "json"]: return .json(DockerAPI.containerListJSON(all, request))
        case ["events"]:
            let events = DockerEventStream(project: project, filters: request.filters, until: request.until)
            return streamResponse("application/json") { events.streamEvents(to: $0, initialContainers: all) }
        case _ where path[0] == "images" || path[0] == "networks":
            return DockerImageAndNetworkResponder(all).responseJSON(forPath: path).map { .json($0) }
                ?? DockerAPI.errorResponse(.notFound, "No such \(path[0].dropLast()) in this project")
        default: break
        }
        guard path[0] == "containers", path.count >= 3 else { return DockerAPI.unknown }
        let called = path[1..<(path.count - 1)].joined(separator: "/")
        guard let container = DockerAPI.findContainer(called, in: all) else {
            return DockerAPI.errorResponse(.notFound, "No such container: \(called)")
        }
        switch path.last {
        case "json": return .json(container.details)
        case "logs":
            return streamResponse(
                "application/vnd.docker.multiplexed-stream",
                try DockerLogs(request, of: container, among: all).streamLog)
        case "stats":
            let stats = DockerStats(container, among: all, usage)
            guard request.flags.contains("stream") else {
                return .json(stats.sampleJSON(isOneShot: request.flags.contains("one-shot")))
            }
            return streamResponse("application/json", stats.streamSamples)
        default: return DockerAPI.unknown
        }
    }

    /// Finds a container by its name, or by a unique prefix of its id.
    static func findContainer(_ text: String, in all: [DockerContainer]) -> DockerContainer? {
        let name = text.hasPrefix("/") ? String(text.dropFirst()) : text
        if let named = all.first(where: { $0.name == name }) { return named }
        let found = all.filter { $0.id.hasPrefix(text) }
        return found.count == 1 ? found[0] : nil
    }

    static func containerListJSON(_ all: [DockerContainer], _ request: DockerRequest) -> JSON {
        let filters: DockerFilters = request.filters
        let limit: Int? = request.limit
        let showsAll = request.flags.contains("all") || filters.filtersByState || limit != nil
        let shown = all.filter {
            (showsAll || [.running, .restarting].contains($0.state)) && filters.matchesContainer($0)
        }
        let newest = shown.sorted { ($1.created, $0.slot) < ($0.created, $1.slot) }.prefix(limit ?? .max)
        return .list(newest.map { $0.listEntryJSON(at: WallTime.currentSeconds()) })
    }

    private static var versionInfo: JSON {
        let facts: JSON = .object([
            "ApiVersion": .text(version), "MinAPIVersion": .text("1.12"), "Os": .text("linux"),
            "Arch": .text(ImageArchitecture.own),
        ])
        return facts.addingMembers([
            "Version": .text(MeshRelease.version), "Platform": .object(["Name": .text("mesh")]),
            "Components": .list([
                .object(["Name": .text("Engine"), "Version": .text(MeshRelease.version), "Details": facts])
            ]),
        ])
    }

    private func systemInfoJSON(_ all: [DockerContainer]) -> JSON {
        let running = all.count { $0.state == .running }
        return .object([
            "ID": .text("mesh-" + project.namespace), "Name": .text(ownHostName()),
            "ServerVersion": .text(MeshRelease.version), "OSType": .text("linux"),
            "OperatingSystem": .text("mesh"),
            "Containers": .number(all.count), "ContainersRunning": .number(running),
            "ContainersPaused": .number(0), "ContainersStopped": .number(all.count - running),
            "Images": .number(Set(all.map(\.image)).count), "LoggingDriver": .text("json-file"),
            "NCPU": .number(DockerStats.processors), "MemTotal": .number(DockerStats.hostMemory),
            "Swarm": .object(["LocalNodeState": .text("inactive"), "NodeID": .text("")]),
        ])
    }
}
