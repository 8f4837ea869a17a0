// Provides mesh sockets to a process that must run outside any workload in order to access the host's volumes and processes.
//
// A small helper workload creates the sockets behind its sidecar, passes their descriptors back, and runs until the channel is closed.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO
import Workloads

package final class HostAgentSocketProvider {
    /// The name of the hidden `mesh` subcommand that the helper workload runs.
    package static let subcommand = "host-socket"
    private static let port: UInt16 = 5_001
    private static let prefix = "agent-"
    package static let caller = "mesh/host-call"

    package let launch: ChildLauncherProcess
    /// The listening socket; -1 if this object only makes outgoing calls.
    package private(set) var descriptor: Int32 = -1

    /// Returns whether a workload is one of the two helper workloads that carry host-to-host connections.
    package static func isHelperWorkload(_ workload: String) -> Bool {
        workload == caller || workload.hasPrefix("mesh/" + prefix)
    }

    /// Opens the listener at which other hosts call this one: `mesh/agent-HOST`.
    package init(listeningAs host: String, _ paths: MeshPaths) throws {
        let options = [
            "--serve", "\(HostAgentSocketProvider.port)", "--accept", HostAgentSocketProvider.caller,
        ]
        launch = try HostAgentSocketProvider.startAndWaitUntilReady {
            try HostAgentSocketProvider.launchHelperWorkload(
                "mesh/\(HostAgentSocketProvider.prefix)\(host)", options, [], paths)
        }
        descriptor = try HostAgentSocketProvider.receiveSocket(from: launch.channel, milliseconds: 20_000)
    }

    /// Starts a single helper workload, whose sidecar carries the connections to all of `hosts`.
    package init(calling hosts: [String], _ paths: MeshPaths) throws {
        launch = try HostAgentSocketProvider.startAndWaitUntilReady {
            try HostAgentSocketProvider.launchDialingHelper(for: hosts, paths)
        }
    }

    /// Connects to the agent of `host`, and returns a socket that must be closed after use. Child processes may dial concurrently.
    ///
    /// - Parameter insists: whether to retry until the timeout, for a host that is just starting to listen.
    package func dial(_ host: String, milliseconds: Int = 20_000, retries insists: Bool = false) throws
        -> Int32
    {
        try HostAgentSocketProvider.dial(
            host, over: launch.channel, milliseconds: milliseconds, retries: insists)
    }

    static func dial(
        _ host: String, over channel: Int32, milliseconds: Int = 20_000, retries insists: Bool = false
    )
        throws -> Int32
    {
        let (own, theirs) = try FramedStream.pair()
        defer { close(own.descriptor) }
        let request = [insists ? 1 : 0] + Array(host.utf8)
        mesh_send(channel, request, request.count, [theirs.descriptor], 1)
        close(theirs.descriptor)
        return try HostAgentSocketProvider.receiveSocket(from: own.descriptor, milliseconds: milliseconds)
    }

    private static func receiveSocket(from channel: Int32, milliseconds: Int) throws(CommandError) -> Int32 {
        var byte = UInt8(0)
        var socket = Int32(-1)
        var count = 0
        var sender = pid_t(0)
        guard Poll.wait(for: .input(channel), milliseconds: milliseconds) == .ready,
            mesh_receive(channel, &byte, 1, &socket, 1, &count, &sender) == 1, count == 1
        else { throw .silence }
        return socket
    }

    /// Starts the helper workload for calls to `hosts`, without waiting until it is ready.
    static func launchDialingHelper(for hosts: [String], _ paths: MeshPaths) throws -> ChildLauncherProcess {
        try launchHelperWorkload(
            caller, hosts.flatMap { ["--call", "mesh/\(prefix)\($0):\(port)"] }, ["call"], paths)
    }

    private static func launchHelperWorkload(
        _ name: String, _ options: [String], _ words: [String], _ paths: MeshPaths
    )
        throws -> ChildLauncherProcess
    {
        let command = ["--", try ProgramSearch.requireMeshProgram(), subcommand] + words
        return try ChildLauncherProcess(["--name", name, "--join"] + options + command, in: paths)
    }

    private static func startAndWaitUntilReady(_ start: () throws -> ChildLauncherProcess)
        throws
        -> ChildLauncherProcess
    {
        let launch: ChildLauncherProcess = try start()
        do { try launch.waitUntilReady() } catch {
            launch.stop()
            close(launch.errorOutput)
            throw error
        }
        return launch
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
        launch.stop()
        close(launch.errorOutput)
    }

    /// The helper workload's program: creates sockets, and passes them to its parent over standard input.
    package static func runHelperProgram(isCaller: Bool) -> Never {
        mesh_send(STDIN_FILENO, [1] as [UInt8], 1, nil, 0)
        if !isCaller { sendSocket(Socket.openTCPListener(onPort: port)?.socket, to: STDIN_FILENO) }
        signal(SIGCHLD, SIG_IGN)
        var request = [UInt8](repeating: 0, count: 128)
        var reply = Int32(-1)
        var count = 0
        var sender = pid_t(0)
        while case let size = mesh_receive(STDIN_FILENO, &request, request.count, &reply, 1, &count, &sender),
            size > 0
        {
            guard count == 1 else { continue }
            ChildProcess.fork(parentDeathSignal: SIGKILL) {
                let callee = "\(prefix)\(String(decoding: request[1..<size], as: UTF8.self)).mesh:\(port)"
                var socket = dial(callee)
                while socket == nil, request[0] == 1,
                    Poll.wait(for: .input(reply), milliseconds: 100) == .timedOut
                { socket = dial(callee) }
                sendSocket(socket, to: reply)
                return 0
            }
            close(reply)
        }
        exit(0)
    }

    private static func sendSocket(_ socket: Int32?, to channel: Int32) {
        guard let socket, mesh_send(channel, [1] as [UInt8], 1, [socket], 1) == 1 else { _exit(1) }
        close(socket)
    }

    private static func dial(_ callee: String) -> Int32? {
        ResolvedAddress(service: callee).flatMap { Socket.makeConnected(to: $0, isBlocking: true) }
    }
}
