// Conversions between `Endpoint` and NIO's `SocketAddress`.

import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

extension Endpoint {
    /// Converts a NIO address, or returns nil for a Unix socket address. An IPv4-mapped IPv6 address (`::ffff:…`) becomes IPv4.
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
