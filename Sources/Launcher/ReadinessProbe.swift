import Glibc
import Primitives
import SystemIO
import Workloads

/// `mesh-launch --ready`: a readiness probe for container engines, which can't query a unix socket themselves.
enum ReadinessProbe {
    static func run() throws(LaunchFailure) -> Never {
        let parent: String = Directories.paths(for: Account.current()).instancesDirectory
        // A restarted container may still have the directory of its previous launch.
        let running: [String] = FileBytes.names(in: parent).map { parent + "/" + $0 }.filter {
            FileBytes.isLocked($0 + "/" + InstanceDirectory.launchName)
        }
        let problem: String? =
            running.isEmpty
            ? "not ready: no launch is running in \(parent)" : running.compactMap(problem).first
        if let problem { throw LaunchFailure(problem, fix: "", exitCode: 1) }
        exit(0)
    }

    private static func problem(of directory: String) -> String? {
        guard
            let socket = Socket.connected(to: directory + "/" + MeshPaths.adminSocketName, isBlocking: false)
        else {
            return "not ready: the sidecar is not running"
        }
        defer { close(socket) }
        let request: [UInt8] = HTTPMessageHead.encodeRequest(
            "GET", "/ready", fields: ["Host: sidecar", "Connection: close"])
        let call: HTTPClient.Call = HTTPClient.call(request, on: socket, milliseconds: 5_000) {
            $0.count > 4_096
        }
        guard let (head, body) = HTTPMessageHead.split(call.received) else {
            return "not ready: the sidecar is not responding"
        }
        return HTTPMessageHead(parsing: head).status == 200
            ? nil : String(decoding: body.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
    }
}
