import Glibc
import Primitives
import SystemIO
import Workloads

/// Implements `mesh-launch --ready` and `--withdraw`, each of which sends an HTTP request to the sidecar. Container engines run
/// these commands, because an engine can't query a unix socket itself.
struct ContainerHook {
    static let ready = ContainerHook(method: "GET", path: "/ready", failure: "not ready")
    static let withdraw = ContainerHook(method: "POST", path: "/withdraw", failure: "cannot withdraw")

    private let method: String
    private let path: String
    /// The prefix of this hook's error messages.
    private let failure: String

    func run() throws(LaunchFailure) -> Never {
        let parent: String = MeshDirectorySetup.paths(for: UnixAccount.current()).instancesDirectory
        // Select the directories whose launch file is locked, because a restarted container may still have the directory of its
        // previous launch.
        let running: [String] = FileBytes.entryNames(inDirectory: parent).map { parent + "/" + $0 }.filter {
            FileBytes.isLocked($0 + "/" + InstanceDirectory.launchName)
        }
        let found: String? =
            running.isEmpty
            ? "\(failure): no launch is running in \(parent)" : running.compactMap(sendRequest).first
        if let found { throw LaunchFailure(found, fix: "", exitCode: 1) }
        exit(0)
    }

    private func sendRequest(toSidecarIn directory: String) -> String? {
        guard
            let socket = Socket.makeConnected(
                to: directory + "/" + MeshPaths.adminSocketName, isBlocking: false)
        else {
            return "\(failure): the sidecar is not running"
        }
        defer { close(socket) }
        let request: [UInt8] = HTTPMessageHead.encodeRequest(
            method, path, fields: ["Host: sidecar", "Connection: close"])
        let call: HTTPClient.PendingHTTPRequest = HTTPClient.sendRequest(
            request, on: socket, milliseconds: 5_000
        ) {
            $0.count > 4_096
        }
        guard let (head, body) = HTTPMessageHead.splitAtEmptyLine(call.received) else {
            return "\(failure): the sidecar is not responding"
        }
        return HTTPMessageHead(parsing: head).status == 200
            ? nil : String(decoding: body.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
    }
}
