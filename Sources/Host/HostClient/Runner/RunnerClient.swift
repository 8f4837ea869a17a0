// A client of mesh-runner, which can also start the runner if none is running.

import Glibc
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

package final class RunnerClient {
    /// The paths of mesh's directories. They are resolved after the runner is serving, because the runner's first start may have
    /// moved the runtime directory (see `MeshPaths`).
    package let paths: MeshPaths
    /// The connection to the runner; nil after `disconnect`.
    private var line: RunnerConnectionBox?
    /// Cached responses, keyed by request; nil while caching is off.
    private var answers: [[UInt8]: RunnerResponse]?

    private final class RunnerConnectionBox {
        let connection: FrameConnection

        init?(_ paths: MeshPaths) throws(CommandError) {
            guard
                let connection = try FrameConnection(
                    paths.runnerSocket, of: "runner", frameBytesMaximum: Limits.runnerFrameBytesMaximum)
            else { return nil }
            self.connection = connection
        }
    }

    /// Connects to the runner. Fails if no runner is running.
    package init?(_ paths: MeshPaths) throws(CommandError) {
        guard let line = try RunnerConnectionBox(paths) else { return nil }
        self.line = line
        self.paths = paths
    }

    /// Closes the connection, so that a long-running command doesn't occupy one of the runner's few client slots. The next
    /// request reconnects.
    package func disconnect() { line = nil }

    /// Prevents this process and its children from starting a runner. Otherwise an open status page could restart a runner that
    /// the user has stopped.
    package static func forbidStartingRunner() { setenv(noStartName, "1", 1) }

    private static let noStartName = "MESH_STARTS_NO_RUNNER"

    /// Connects to the runner, starting it if necessary.
    package static func connectOrStart(_ directories: MeshDirectories) throws(CommandError) -> RunnerClient {
        if let client = try connectOrStopOutdatedRunner(directories.paths) { return client }
        guard getenv(noStartName) == nil else {
            throw CommandError("mesh-runner isn't running", fix: "run mesh ps on the host to start it")
        }
        let hadNode = try NodeQueryConnection(directories.paths) != nil
        let client = try startAndConnect(directories)
        // When a runner first starts, it may stop the node process that belongs to the login session. Restart the node in that
        // case, because other hosts may be waiting for it.
        if hadNode, try NodeQueryConnection(directories.paths) == nil {
            _ = try RunningNodeClient(directories)
        }
        return client
    }

    /// Replaces a runner of 0.3.0 or earlier, which doesn't support batches of orders.
    package static func replaceRunnerIfOutdated(_ directories: MeshDirectories) throws(CommandError) {
        guard try RunnerClient(directories.paths) != nil,
            try connectOrStopOutdatedRunner(directories.paths, supporting: .own(.commit)) == nil
        else { return }
        _ = try connectOrStart(directories)
    }

    /// Connects to a runner that supports `request`, or returns nil if there is none. A runner that doesn't support it is
    /// terminated; its programs keep running, and the next runner adopts them.
    private static func connectOrStopOutdatedRunner(
        _ paths: MeshPaths, supporting request: RunnerRequest = .own(.orderAfter("~"))
    )
        throws(CommandError) -> RunnerClient?
    {
        guard let client = try RunnerClient(paths), let line = client.line else { return nil }
        let process = line.connection.peerProcess
        line.connection.send(request.encoded())
        // A runner of an earlier release closes the connection on an unknown request.
        guard line.connection.receive(within: 30) == .end else { return client }
        guard let process, let again = try RunnerClient(paths), (try? again.listInstances()) != nil else {
            return nil
        }
        terminateRunner(process, paths)
        return nil
    }

    /// Ends the runner, if one is running. Its programs keep running, and the next runner adopts them.
    package static func stopRunner(_ paths: MeshPaths) throws(CommandError) {
        guard let client = try RunnerClient(paths), let process = client.line?.connection.peerProcess else {
            return
        }
        terminateRunner(process, paths)
    }

    private static func terminateRunner(_ process: pid_t, _ paths: MeshPaths) {
        kill(process, SIGTERM)
        for _ in 0..<1_000 where FileStatus(paths.runnerSocket) != nil && kill(process, 0) == 0 {
            usleep(10_000)
        }
    }

    private static func startAndConnect(_ directories: MeshDirectories) throws(CommandError) -> RunnerClient {
        if RunnerBootUnit().startUnit() {
            // Poll, because systemd doesn't wait until the runner is listening.
            for _ in 0..<500 {
                if let client = try RunnerClient(directories.paths) { return client }
                usleep(10_000)
            }
        }
        try spawnRunner(directories)
        guard let client = try RunnerClient(directories.paths) else {
            throw CommandError(
                "mesh-runner started but is not responding at \(directories.paths.runnerSocket)",
                fix: "see \(directories.paths.runnerLog)")
        }
        return client
    }

    /// Connects to the runner, and starts it if necessary. Returns nil instead of starting one if this host has no workloads or
    /// local deployments stored on disk.
    package static func connectOrStartIfWorkloadsExist(_ directories: MeshDirectories) throws(CommandError)
        -> RunnerClient?
    {
        if let client = try connectOrStopOutdatedRunner(directories.paths) { return client }
        let directoryPaths = [
            directories.paths.managedDirectory, directories.paths.deploymentOrdersDirectory(.host),
        ]
        return directoryPaths.allSatisfy { FileBytes.entryNames(inDirectory: $0).isEmpty }
            ? nil : try connectOrStart(directories)
    }

    /// Returns whether the runner supports batches of orders. A runner of 0.3.0 or earlier closes the connection on an empty batch.
    func supportsDeploymentBatches() throws(CommandError) -> Bool {
        if line == nil { line = try RunnerConnectionBox(paths) }
        line?.connection.send(RunnerRequest.own(.commit).encoded())
        let answer = line?.connection.receive(within: 30)
        if case .frame? = answer { return true }
        disconnect()
        return answer != .end
    }

    /// Caches all responses except refusals from now on. Intended for read-only commands that don't wait for a change.
    package func enableResponseCache() { answers = [:] }

    package func sendRequest(_ request: RunnerRequest) throws(CommandError) -> RunnerResponse {
        let bytes = request.encoded()
        if let answer = answers?[bytes] { return answer }
        if line == nil { line = try RunnerConnectionBox(paths) }
        line?.connection.send(bytes)
        guard case .frame(let body)? = line?.connection.receive(within: 30),
            let answer = try? RunnerResponse(canonical: body)
        else {
            throw CommandError(
                "mesh-runner at \(paths.runnerSocket) is not responding",
                fix: HostLoad.adviceWithOverloadNote("try again, or see \(paths.runnerLog)"))
        }
        guard case .refused(let why, let fix) = answer else {
            answers?[bytes] = answer
            return answer
        }
        throw CommandError(why, fix: fix.isEmpty ? "see \(paths.runnerLog)" : fix)
    }

    /// Returns whether this host takes part in scheduling a domain's workloads. The domain may have no other host yet.
    package func isInDomain() throws(CommandError) -> Bool {
        guard case .order(let order) = try sendRequest(.own(.order(.domainStore))) else { return false }
        return order != nil
    }

    package func listInstances() throws(CommandError) -> [ManagedWorkload] {
        guard case .list(let kept) = try sendRequest(.list) else { return [] }
        return kept
    }

    /// Runs `mesh-runner --detach`, which returns once the background runner accepts requests.
    private static func spawnRunner(_ directories: MeshDirectories) throws(CommandError) {
        // Pass on the directories that were given as command-line options.
        if let directory = directories.runtimeDirectory { setenv("MESH_RUNTIME_DIR", directory, 1) }
        if let directory = directories.stateDirectory { setenv("MESH_STATE_DIR", directory, 1) }
        guard let program = ProgramSearch.findMeshProgram("mesh-runner") else {
            throw CommandError(
                "mesh-runner was not found next to mesh or on the PATH",
                fix: "install all of mesh's programs together")
        }
        var start = ChildProcess([program, "--detach"])
        start.variables = SecretCommandExecutor.environmentWithoutSecrets
        let status = start.run() ?? -1
        guard status >= 0 else {
            throw CommandError(
                "cannot start \(program): \(errorText(errno))", fix: "check its permissions")
        }
        guard status == 0 else {
            throw CommandError("mesh-runner failed to start", fix: "correct the errors above")
        }
    }
}
