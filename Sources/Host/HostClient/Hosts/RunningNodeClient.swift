// Gives commands access to the host's node. Starts the node if needed, or makes a running one reload its config file.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package struct RunningNodeClient {
    private let paths: MeshPaths

    package init(_ directories: MeshDirectories) throws(CommandError) {
        paths = directories.paths
        if let client = try NodeQueryConnection(paths) {
            try RunningNodeClient.reloadConfiguration(client)
            return
        }
        if !MeshNodeServiceUnit(paths).start() { try RunningNodeClient.spawnNode(directories) }
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        while try NodeQueryConnection(paths) == nil {
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else {
                throw CommandError(
                    "mesh-node is not responding at \(paths.topicsSocket)", fix: "see \(paths.nodeLog)")
            }
            usleep(2_000)
        }
    }

    private static func reloadConfiguration(_ client: borrowing NodeQueryConnection) throws(CommandError) {
        client.send(.reload)
        while true {
            switch client.receive(within: 20) {
            case .message(.status): return
            case .message(.refused(let reason)):
                throw CommandError("the node rejected its config file: \(reason)", fix: "correct the errors")
            case .message: continue
            case .end, .silence, .malformed:
                throw CommandError("the node is not responding", fix: "see mesh node status")
            }
        }
    }

    /// Starts the node in its own session, with a clean environment and default limits, so that it doesn't depend on this process.
    private static func spawnNode(_ directories: MeshDirectories) throws(CommandError) {
        // Pass on the directories that were given as command-line options.
        if let directory = directories.runtimeDirectory { setenv("MESH_RUNTIME_DIR", directory, 1) }
        if let directory = directories.stateDirectory { setenv("MESH_STATE_DIR", directory, 1) }
        guard let program = ProgramSearch.findMeshProgram("mesh-node") else {
            throw CommandError(
                "mesh-node was not found next to mesh or on the PATH",
                fix: "install all of mesh's programs together"
            )
        }
        var standing = mesh_standing(
            open_files: UInt64(Limits.nodeOpenFiles), address_space: .max, data: .max, file_size: .max,
            processor_seconds: .max, processes: .max, nice: 0)
        mesh_take_standing(&standing)
        var start = ChildProcess([program], descriptors: [.null(STDIN_FILENO), .null(STDOUT_FILENO)])
        (start.group, start.variables) = (.ownSession, nodeEnvironment())
        guard start.spawn() != nil else {
            throw CommandError(
                "cannot start \(program): \(errorText(errno))", fix: "check its permissions")
        }
    }

    /// Returns the environment for a node, much as mesh-launch chooses it: variables that locate directories and programs, and
    /// mesh's own.
    private static func nodeEnvironment() -> [String] {
        let kept = [
            "HOME", "PATH", "LANG", "XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME",
        ]
        let more = getenv("MESH_ENVIRONMENT").map {
            String(cString: $0).split(separator: ",").map(String.init)
        }
        var variables: [String] = ["SWIFT_BACKTRACE=enable=no"]
        var next = mesh_environment()
        while let entry = next?.pointee {
            let variable = String(cString: entry)
            let name = String(variable.prefix { $0 != "=" })
            if name.hasPrefix("MESH_") || kept.contains(name) || more?.contains(name) == true {
                variables.append(variable)
            }
            next = next?.successor()
        }
        return variables
    }

    // MARK: Queries

    private enum Reply {
        case status(NodeStatus)
        case refused(String)
    }

    private func sendAndAwaitReply(_ message: ClientMessage) throws(CommandError) -> Reply {
        if let client = try NodeQueryConnection(paths) {
            client.send(message)
            while true {
                switch client.receive(within: 10) {
                case .message(.status(let status)): return .status(status)
                case .message(.refused(let reason)): return .refused(reason)
                case .message: continue
                case .end, .silence, .malformed: break
                }
                break
            }
        }
        throw CommandError("the node exited or is not responding", fix: "see \(paths.nodeLog)")
    }

    package func status() throws(CommandError) -> NodeStatus {
        switch try sendAndAwaitReply(.status) {
        case .status(let status): return status
        case .refused(let reason): throw CommandError(refusal: reason)
        }
    }

    /// Instructs the node to admit a machine or container that presents the invitation's secret. Retries for 10 s, because the
    /// node listens only once it has a certificate.
    ///
    /// - Parameter message: `invite` for a machine that becomes a host, or `inviteGuests` for containers that don't.
    package func registerInvitation(_ message: ClientMessage) throws(CommandError) {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        while true {
            guard case .refused(let reason) = try sendAndAwaitReply(message) else { return }
            let problem = try status().configurationProblem
            guard problem.isEmpty, MonotonicTime.millisecondsExcludingSuspend() < deadline else {
                throw problem.isEmpty
                    ? CommandError(refusal: reason)
                    : CommandError(
                        "other hosts cannot connect: \(problem)", fix: "see \(paths.nodeConfigurationFile)")
            }
            usleep(10_000)
        }
    }

    /// Returns whether the other hosts that tried, normally just the inviting host, could connect back to this host. Returns nil
    /// if none has reported that in time.
    package func waitForInviterToConnectBack(within seconds: Int) throws(CommandError) -> Bool? {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1000
        while MonotonicTime.millisecondsExcludingSuspend() < deadline {
            if let isReachable = try status().isReachable { return isReachable }
            usleep(5_000)
        }
        return nil
    }

    /// Waits until another host's node is connected. Returns false on timeout.
    package func waitUntilAnotherNodeConnects(within seconds: Int) throws(CommandError) -> Bool {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1000
        while try status().neighbours == 0 {
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { return false }
            usleep(5_000)
        }
        return true
    }
}
