// The socket that a program has in place of docker's, and the process that answers there.
//
// Theory of operation
//
//   The launcher listens in the instance's directory, and the socket is laid into the image's files. At a connection it starts
//   `mesh docker-api`, which accepts from then on. Once that has ended, idle or killed, the launcher watches again. So the
//   socket lives as long as the program does, whatever becomes of the runner, and costs nothing while nobody asks.

import Glibc
import Identity
import SystemIO
import Workloads

struct DockerSocket {
    let listener: Int32
    private let start: ChildProcess
    private var server: pid_t?

    static func place(in directory: String) -> String { directory + "/api.sock" }

    /// Nil where no program has the socket.
    init?(_ plan: LaunchPlan) throws(LaunchFailure) {
        guard plan.configuration.hasDockerSocket else { return nil }
        let path = DockerSocket.place(in: plan.instanceDirectory)
        listener = try UnixAddress.listen(at: path, .stream)
        // For every user of the image. The directory keeps the host's users out.
        try checked(chmod(path, 0o666), "cannot give the image's users access to \(path)")
        var start = ChildProcess(
            [
                try Programs.beside().own("mesh"), DockerName.serverSubcommand,
                plan.configuration.workload.namespace, plan.instanceDirectory,
            ], descriptors: [.copy(listener, to: 0), .null(1), .null(2)])
        start.variables =
            OwnEnvironment.directories(plan.paths) + OwnEnvironment.further + [
                "PATH=/usr/local/bin:/usr/bin:/bin"
            ]
        start.group = .ownSession
        start.unblocksSignals = true
        self.start = start
    }

    /// Readable when `startServer` is due; -1 while the server runs.
    var watched: Int32 { server == nil ? listener : -1 }

    mutating func startServer() {
        server = start.spawn()
        if server == nil { dropClients() }
    }

    /// Whether that child was the server.
    mutating func reaped(_ child: pid_t, status: Int32) -> Bool {
        guard child == server else { return false }
        end()
        server = nil
        if status != 0 { dropClients() }
        return true
    }

    /// Ends the server with all that it has started.
    func end() { if let server { kill(-server, SIGTERM) } }

    /// A server that fails is tried again for the next client, and not over and over for the same one.
    private func dropClients() {
        while let (connection, _) = Socket.accept(from: listener) { close(connection) }
    }
}
