import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Sends requests about other hosts to this host's certificate issuer.
package enum IssuerAdminClient {
    /// Sends a request to the issuer. Waits up to 5 s for the issuer's socket, because a new node already accepts connections
    /// while the issuer is still creating the first trust domain.
    package static func sendRetryingConnection(_ order: HostAdminRequest, paths: MeshPaths)
        throws(CommandError)
    {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 5_000
        while MonotonicTime.millisecondsExcludingSuspend() < deadline {
            if let connection = try FrameConnection(
                paths.issuerSocket, of: "issuer", frameBytesMaximum: Limits.nodeFrameBytesMaximum)
            {
                return try send(order, connection, paths)
            }
            usleep(2_000)
        }
        throw CommandError(
            "this host's certificate issuer is not listening at \(paths.issuerSocket)", fix: "see mesh check")
    }

    private static func send(
        _ order: HostAdminRequest, _ connection: borrowing FrameConnection, _ paths: MeshPaths
    ) throws(CommandError) {
        connection.send(order.encoded())
        guard case .frame(let body) = connection.receive(within: 20),
            let reply = try? HostAdminReply(canonical: body)
        else {
            throw CommandError(
                "the issuer at \(paths.issuerSocket) is not responding, or runs an older version",
                fix: "run mesh node stop and try again")
        }
        if case .refused(let reason) = reply { throw CommandError(refusal: reason) }
    }
}

extension CommandError {
    /// Creates an error from a refusal message of the form `problem; fix`.
    package init(refusal: String) {
        let parts = refusal.split(separator: ";", maxSplits: 1).map { String($0.drop { $0 == " " }) }
        self.init(parts.first ?? "refused", fix: parts.count > 1 ? parts[1] : "see the node's log")
    }
}
