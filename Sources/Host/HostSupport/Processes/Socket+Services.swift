// TCP over IPv4, for mesh's own servers and their clients.

import Glibc
import Identity
import Primitives
import SystemIO

extension Socket {
    /// Returns a blocking listener and its port, which the kernel chooses if `port` is 0. Returns nil and sets errno on failure.
    package static func openTCPListener(onPort port: UInt16, isLoopback: Bool = false) -> (
        socket: Int32, port: UInt16
    )? {
        let endpoint = Endpoint(IPAddress(v4: isLoopback ? INADDR_LOOPBACK : INADDR_ANY), port)
        let socket = makeListening(at: endpoint, backlog: 64, isBlocking: true) {
            Socket.set(.reuseAddress, on: $0)
        }
        return socket.map { ($0, localEndpoint(of: $0)?.port ?? port) }
    }
}

extension ResolvedAddress {
    /// Resolves a service such as `db.mesh:5432` to its IPv4 address. A sidecar never changes the address that it has assigned to
    /// a name.
    package init?(service: String) {
        let parts = service.split(separator: ":")
        guard parts.count == 2, let port = UInt16(parts[1]),
            let first = try? ResolvedAddress.resolveAll(of: String(parts[0]), port: port, family: AF_INET)
                .first
        else { return nil }
        self = first
    }
}
