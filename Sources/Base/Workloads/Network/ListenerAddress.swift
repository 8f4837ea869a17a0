import Identity
import Primitives

/// The address on which a program listens, which determines whether a connection to its mesh address or to loopback reaches it.
package struct ListenerAddress: Hashable, Sendable {
    private let address: IPAddress
    private let takesIPv4: Bool

    /// - Parameter isIPv6Only: whether an IPv6 socket has IPV6_V6ONLY set.
    package init(_ address: IPAddress, isIPv6Only: Bool = false) {
        self.address = address
        takesIPv4 = address.isIPv4 || !isIPv6Only
    }

    /// Returns whether connections from the mesh can reach the listener.
    ///
    /// - Parameters:
    ///   - own: the workload's IPv4 address in the mesh.
    ///   - twin: its IPv6 address; nil if no connections arrive over IPv6.
    package func isReachableFromMesh(ipv4Address own: IPAddress?, ipv6Address twin: IPAddress?) -> Bool {
        if let number = address.v4 { return number == 0 || number == 0x7F00_0001 || address == own }
        if address.high == 0, address.low == 0 { return takesIPv4 || twin != nil }
        // Treat an IPv4-mapped address (::ffff:0:0/96) as its IPv4 address.
        if address.high == 0, address.low >> 32 == 0xFFFF {
            let mapped = IPAddress(v4: UInt32(truncatingIfNeeded: address.low))
            return ListenerAddress(mapped).isReachableFromMesh(ipv4Address: own, ipv6Address: nil)
        }
        return twin != nil && (address == twin || address.high == 0 && address.low == 1)
    }
}
