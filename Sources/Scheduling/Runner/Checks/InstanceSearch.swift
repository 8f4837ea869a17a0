// Finds the socket where a launch takes orders. Its instance's directory is recognized by the record in it.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

final class InstanceSearch {
    let paths: MeshPaths
    private var found: [pid_t: String] = [:]

    init(paths: MeshPaths) { self.paths = paths }

    /// The path of the launch's socket for orders; nil before the launch has started.
    func orders(of process: pid_t) -> String? {
        if let path = found[process] { return path }
        // Root's launches for other users have directories of their own.
        let others = FileBytes.names(in: paths.runtime + "/user").map {
            "\(paths.runtime)/user/\($0)/instances"
        }
        for directory in [paths.instancesDirectory] + (geteuid() == 0 ? others : []) {
            for name in FileBytes.names(in: directory) {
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

    /// The path of a file in the launch's instance directory.
    func path(_ name: String, of process: pid_t) -> String? {
        guard let orders = orders(of: process), let end = orders.lastIndex(of: "/") else { return nil }
        return orders[...end] + name
    }

    /// The config that its sidecar runs by.
    func configuration(of process: pid_t) -> WorkloadConfiguration? {
        path(MeshPaths.configurationName, of: process)
            .flatMap { FileBytes.read($0, limit: Limits.configurationBytesMaximum, followsLink: false) }
            .flatMap { try? WorkloadConfiguration(canonical: $0) }
    }

    /// Sends a request to the sidecar of a launch.
    ///
    /// - Returns: the socket on which the answer comes; nil where no sidecar takes the request.
    func post(_ route: String, _ body: [UInt8], to process: pid_t) -> Int32? {
        guard let path = path(MeshPaths.adminSocketName, of: process) else { return nil }
        guard let socket = Socket.connected(to: path, isBlocking: false) else { return nil }
        let head = HTTPMessageHead.encodeRequest(
            "POST", route, fields: ["Host: mesh", "Content-Length: \(body.count)"])
        if Socket.send(head + body, to: socket, waiting: 1_000) { return socket }
        close(socket)
        return nil
    }

    /// Tells the sidecar of a launch whether callers are to find its program. Where that can't be asked, the next check
    /// says it again.
    func tell(_ process: pid_t, isReady: Bool) {
        guard let socket = post("/readiness", Array((isReady ? "ready" : "unready").utf8), to: process) else {
            return
        }
        defer { close(socket) }
        // The sidecar answers at once, and a connection that is closed earlier might not be read.
        Poll.wait(for: .input(socket), milliseconds: 100)
    }

    func forget(_ process: pid_t) { found[process] = nil }
}
