// The emulated Docker socket that a workload's program sees, and the server process behind it.
//
// Theory of operation
//
//   The launcher listens on a socket in the instance's directory, which is mounted into the image's file system. On a connection
//   it starts `mesh docker-api`, which accepts from then on. When that server exits (idle or killed), the launcher polls the
//   socket again. So the socket lives as long as the program, independently of the runner, and costs nothing while unused.

import Glibc
import Identity
import SystemIO
import Workloads

struct EmulatedDockerSocket {
    let listener: Int32
    private let start: ChildProcess
    private var server: pid_t?

    static func socketPath(in directory: String) -> String { directory + "/api.sock" }

    /// Starts listening on the socket. Returns nil if none of the workload's programs uses the Docker socket.
    init?(_ plan: LaunchPlan) throws(LaunchFailure) {
        guard plan.configuration.hasDockerSocket else { return nil }
        let path = EmulatedDockerSocket.socketPath(in: plan.instanceDirectory)
        listener = try UnixAddress.listen(at: path, .stream)
        // Allow every user in the container image to connect. The host's other unprivileged users still can't reach the socket,
        // because of the parent directory's permissions.
        try checked(chmod(path, 0o666), "cannot give the image's users access to \(path)")
        var start = ChildProcess(
            [
                try ExecutableLocator.forCurrentExecutable().meshExecutablePath("mesh"),
                DockerAPINames.serverSubcommand,
                plan.configuration.workload.namespace, plan.instanceDirectory,
            ], descriptors: [.copy(listener, to: 0), .null(1), .null(2)])
        start.variables =
            MeshProcessEnvironment.homeAndMeshDirectoryVariables(for: plan.paths)
            + MeshProcessEnvironment.additionalVariables
            + [
                "PATH=/usr/local/bin:/usr/bin:/bin"
            ]
        start.group = .ownSession
        start.unblocksSignals = true
        self.start = start
    }

    /// The descriptor to poll: call `spawnAPIServer` when it is readable. The value is -1 while the server is running.
    var descriptorToPoll: Int32 { server == nil ? listener : -1 }

    mutating func spawnAPIServer() {
        server = start.spawn()
        if server == nil { closePendingConnections() }
    }

    /// Handles the exit of `child`, and returns whether it was the API server.
    mutating func handleChildExit(_ child: pid_t, status: Int32) -> Bool {
        guard child == server else { return false }
        stopServer()
        server = nil
        if status != 0 { closePendingConnections() }
        return true
    }

    /// Sends SIGTERM to the server's process group.
    func stopServer() { if let server { kill(-server, SIGTERM) } }

    /// Closes all pending connections, so that a failing server is restarted only for a new client rather than in a loop.
    private func closePendingConnections() {
        while let (connection, _) = Socket.accept(from: listener) { close(connection) }
    }
}
