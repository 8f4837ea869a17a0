// Endpoints as NIO spells them.

import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

extension Endpoint {
    /// Nil for a unix socket's address. IPv4 inside IPv6 (`::ffff:…`) becomes IPv4.
    package init?(_ address: SocketAddress) {
        let endpoint = address.withSockAddr { raw, size in
            Endpoint(raw: UnsafeRawBufferPointer(start: raw, count: size))
        }
        guard let endpoint else { return nil }
        self = endpoint
    }

    package var socketAddress: SocketAddress? {
        try? SocketAddress(packedIPAddress: ByteBuffer(bytes: address.bytes), port: Int(port))
    }
}
