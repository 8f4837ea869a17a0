import Glibc
import Identity
import SystemIO

/// TCP sockets of the servers and their clients.
package enum Sockets {
    /// The address of `db.mesh:5432`, which a sidecar keeps for good.
    package static func resolve(_ text: String) -> sockaddr_in? {
        let parts = text.split(separator: ":").map(String.init)
        var hints = addrinfo()
        hints.ai_family = AF_INET
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        guard parts.count == 2, getaddrinfo(parts[0], parts[1], &hints, &list) == 0, let list else {
            return nil
        }
        defer { freeaddrinfo(list) }
        return UnsafeRawPointer(list.pointee.ai_addr).loadUnaligned(as: sockaddr_in.self)
    }

    /// - Returns: -1 with errno where the port can't be had.
    package static func listen(on port: UInt16, address host: in_addr_t = INADDR_ANY) -> Int32 {
        let listener = socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        var on: Int32 = 1
        setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, socklen_t(MemoryLayout<Int32>.size))
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        (address.sin_port, address.sin_addr.s_addr) = (port.bigEndian, host.bigEndian)
        let isOpen = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(listener, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
                    && Glibc.listen(listener, 64) == 0
            }
        }
        return isOpen ? listener : -1
    }

    /// The one that the kernel has chosen.
    package static func port(of listener: Int32) -> UInt16 {
        var (address, size) = (sockaddr_in(), socklen_t(MemoryLayout<sockaddr_in>.size))
        withUnsafeMutableBytes(of: &address) {
            _ = getsockname(listener, $0.baseAddress?.assumingMemoryBound(to: sockaddr.self), &size)
        }
        return UInt16(bigEndian: address.sin_port)
    }

    /// Fewer bytes only at the end, or after an error.
    package static func read(_ descriptor: Int32, _ count: Int) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            while filled < count {
                let more = Glibc.read(descriptor, buffer.baseAddress! + filled, count - filled)
                if more < 0, errno == EINTR { continue }
                guard more > 0 else { return }
                filled += more
            }
        }
    }
}

/// Connects to a unix socket; false with errno where that fails.
package func connectUnix(_ descriptor: Int32, to path: String) -> Bool {
    SocketPath.connect(descriptor, to: path) == 0
}

/// A socket's address, for the calls that want one.
package struct SocketName {
    private var bytes = [UInt8](repeating: 0, count: 28)
    private let count: Int

    package init(_ endpoint: Endpoint) {
        let isIPv4 = endpoint.address.isIPv4
        count = isIPv4 ? 16 : 28
        withUnsafeBytes(of: sa_family_t(isIPv4 ? AF_INET : AF_INET6)) {
            bytes.replaceSubrange(0..<2, with: $0)
        }
        bytes[2] = UInt8(endpoint.port >> 8)
        bytes[3] = UInt8(truncatingIfNeeded: endpoint.port)
        let start = isIPv4 ? 4 : 8
        bytes.replaceSubrange(start..<(start + endpoint.address.bytes.count), with: endpoint.address.bytes)
    }

    package func with<Result>(_ body: (UnsafePointer<sockaddr>, socklen_t) -> Result) -> Result {
        bytes.withUnsafeBytes {
            body($0.baseAddress!.assumingMemoryBound(to: sockaddr.self), socklen_t(count))
        }
    }
}
