// Asking mesh-runner, and starting it where none runs.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package final class RunnerClient {
    /// Once the runner serves: its first start may have moved the runtime folder (`MeshPaths`).
    package let paths: MeshPaths
    private let connection: FrameConnection
    /// By their requests; nil while each request goes to the runner.
    private var answers: [[UInt8]: RunnerAnswer]?

    /// Nil where no runner runs.
    package init?(_ paths: MeshPaths) throws(Complaint) {
        guard
            let connection = try FrameConnection(
                paths.runnerSocket, of: "runner", frameBytesMaximum: Limits.runnerFrameBytesMaximum)
        else { return nil }
        self.connection = connection
        self.paths = paths
    }

    /// Neither this process nor its children start a runner from now on: an open page must not start one that was stopped.
    package static func forbidStart() { setenv(noStartName, "1", 1) }

    private static let noStartName = "MESH_STARTS_NO_RUNNER"

    /// The runner, started if need be.
    package static func started(_ place: MeshDirectories) throws(Complaint) -> RunnerClient {
        if let client = try current(place.paths) { return client }
        guard getenv(noStartName) == nil else {
            throw Complaint("mesh-runner isn't running", fix: "mesh ps on the host starts it")
        }
        let hadNode = try NodeQuestion(place.paths) != nil
        let client = try begun(place)
        // A first runner ends the login session's node, for which other hosts may be waiting.
        if hadNode, try NodeQuestion(place.paths) == nil { _ = try RunningNode(place) }
        return client
    }

    /// Nil where no runner runs. One of an earlier release is ended first; its programs go on, and the next one finds them.
    private static func current(_ paths: MeshPaths) throws(Complaint) -> RunnerClient? {
        guard let client = try RunnerClient(paths) else { return nil }
        let process = client.connection.peer
        client.connection.send(RunnerRequest.own(.orderAfter("~")).encoded())
        // It hangs up at a request that it doesn't know.
        guard client.connection.receive(within: 30) == .end else { return client }
        guard let process, let again = try RunnerClient(paths), (try? again.list()) != nil else { return nil }
        kill(process, SIGTERM)
        for _ in 0..<1_000 where FileStatus(paths.runnerSocket) != nil && kill(process, 0) == 0 {
            usleep(10_000)
        }
        return nil
    }

    private static func begun(_ place: MeshDirectories) throws(Complaint) -> RunnerClient {
        if Comeback().startUnit() {
            // The service manager doesn't wait until it listens.
            for _ in 0..<500 {
                if let client = try RunnerClient(place.paths) { return client }
                usleep(10_000)
            }
        }
        try start(place)
        guard let client = try RunnerClient(place.paths) else {
            throw Complaint(
                "mesh-runner has started, and doesn't answer at \(place.paths.runnerSocket)",
                fix: "see \(place.paths.runnerLog)")
        }
        return client
    }

    /// The runner where something is kept, if only on the disk; nil where nothing is.
    package static func ofKept(_ place: MeshDirectories) throws(Complaint) -> RunnerClient? {
        if let client = try current(place.paths) { return client }
        let folders = [place.paths.keptFolder, place.paths.ordersFolder(.host)]
        return folders.allSatisfy { entries(of: $0).isEmpty } ? nil : try started(place)
    }

    /// From now on no request is sent twice: for a command that only looks, and waits for no change.
    package func keepAnswers() { answers = [:] }

    package func ask(_ request: RunnerRequest) throws(Complaint) -> RunnerAnswer {
        let bytes = request.encoded()
        if let answer = answers?[bytes] { return answer }
        connection.send(bytes)
        guard case .frame(let body) = connection.receive(within: 30),
            let answer = try? RunnerAnswer(canonical: body)
        else {
            throw Complaint(
                "mesh-runner at \(paths.runnerSocket) doesn't answer",
                fix: "try again, or see \(paths.runnerLog)")
        }
        guard case .refused(let why, let fix) = answer else {
            answers?[bytes] = answer
            return answer
        }
        throw Complaint(why, fix: fix.isEmpty ? "see \(paths.runnerLog)" : fix)
    }

    /// Whether this host decides together with others.
    package func takesPart() throws(Complaint) -> Bool {
        guard case .order(let order) = try ask(.own(.order(.domainStore))) else { return false }
        return order != nil
    }

    package func list() throws(Complaint) -> [ManagedWorkload] {
        guard case .list(let kept) = try ask(.list) else { return [] }
        return kept
    }

    /// mesh-runner goes into the background by itself, and ends here once it serves.
    private static func start(_ place: MeshDirectories) throws(Complaint) {
        // Folders that were named by options are the runner's, too.
        if let folder = place.runtimeFolder { setenv("MESH_RUNTIME_DIR", folder, 1) }
        if let folder = place.stateFolder { setenv("MESH_STATE_DIR", folder, 1) }
        guard let program = ProgramSearch.own("mesh-runner") else {
            throw Complaint(
                "mesh-runner is neither beside mesh nor on the PATH",
                fix: "install all of mesh's programs together")
        }
        var start = ChildProcess([program, "--detach"])
        start.variables = SecretSources.lastingVariables
        let status = start.run() ?? -1
        guard status >= 0 else {
            throw Complaint("\(program) can't be started: \(errorText(errno))", fix: "check its permissions")
        }
        guard status == 0 else {
            throw Complaint("mesh-runner can't serve", fix: "correct the errors above")
        }
    }
}
