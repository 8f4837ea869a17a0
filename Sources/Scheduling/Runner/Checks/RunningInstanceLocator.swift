// Finds the sockets and files of a running launcher by its process ID. To find the instance's directory, the locator looks for
// that ID in the `launch` file of each directory.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

final class RunningInstanceLocator {
    let paths: MeshPaths
    private var found: [pid_t: String] = [:]

    init(paths: MeshPaths) { self.paths = paths }

    /// Returns the path of the launcher's command socket, or nil if the launcher hasn't started yet.
    func commandSocketPath(of process: pid_t) -> String? {
        if let path = found[process] { return path }
        // Workloads that root launches for other users are in per-user directories.
        let others = FileBytes.entryNames(inDirectory: paths.runtime + "/user").map {
            "\(paths.runtime)/user/\($0)/instances"
        }
        for directory in [paths.instancesDirectory] + (geteuid() == 0 ? others : []) {
            for name in FileBytes.entryNames(inDirectory: directory) {
                guard
                    let record = FileBytes.read(
                        "\(directory)/\(name)/launch", limit: 4096, followsLink: false),
                    let fields = try? CBORFields(array: CBOR(canonical: record)),
                    fields[0] == .unsigned(UInt64(process))
                else { continue }
                let path = "\(directory)/\(name)/\(MeshPaths.ordersSocketName)"
                found[process] = path
                return path
            }
        }
        return nil
    }

    /// Returns the path of a file in the instance directory of the launcher `process`.
    func instanceFilePath(_ name: String, of process: pid_t) -> String? {
        guard let orders = commandSocketPath(of: process), let end = orders.lastIndex(of: "/") else {
            return nil
        }
        return orders[...end] + name
    }

    /// Returns the config that the sidecar of the launcher `process` is running with.
    func runningConfiguration(of process: pid_t) -> WorkloadConfiguration? {
        instanceFilePath(MeshPaths.configurationName, of: process)
            .flatMap { FileBytes.read($0, limit: Limits.configurationBytesMaximum, followsLink: false) }
            .flatMap { try? WorkloadConfiguration(canonical: $0) }
    }

    /// Sends a POST request to the sidecar of the launcher `process`.
    ///
    /// - Returns: the socket to read the response from, or nil if no sidecar accepts the request.
    func sendPostToSidecar(_ route: String, _ body: [UInt8], to process: pid_t) -> Int32? {
        guard let path = instanceFilePath(MeshPaths.adminSocketName, of: process) else { return nil }
        guard let socket = Socket.makeConnected(to: path, isBlocking: false) else { return nil }
        let head = HTTPMessageHead.encodeRequest(
            "POST", route, fields: ["Host: mesh", "Content-Length: \(body.count)"])
        if Socket.send(head + body, to: socket, waiting: 1_000) { return socket }
        close(socket)
        return nil
    }

    /// Notifies a launcher's sidecar whether its program is ready for callers. If the request fails, the next readiness check, if
    /// there is one, repeats it.
    func sendReadinessToSidecar(ofLauncher process: pid_t, isReady: Bool) {
        guard
            let socket = sendPostToSidecar(
                "/readiness", Array((isReady ? "ready" : "unready").utf8), to: process)
        else {
            return
        }
        defer { close(socket) }
        // Wait briefly for the response, because the sidecar might not read a connection that is closed before it responds.
        Poll.wait(for: .input(socket), milliseconds: 100)
    }

    func removeCachedPath(of process: pid_t) { found[process] = nil }
}
