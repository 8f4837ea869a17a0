import Identity
import Primitives

/// Where a program listens: whether a connection to its own address, or to loopback, reaches it.
package struct ListeningScope: Hashable, Sendable {
    private let address: IPAddress
    private let takesIPv4: Bool

    /// - Parameter isIPv6Only: of a socket of IPv6.
    package init(_ address: IPAddress, isIPv6Only: Bool = false) {
        self.address = address
        takesIPv4 = address.isIPv4 || !isIPv6Only
    }

    /// - Parameters:
    ///   - own: the workload's address in the mesh.
    ///   - twin: the same of IPv6; nil where nobody comes by IPv6.
    package func isReached(own: IPAddress?, twin: IPAddress?) -> Bool {
        if let number = address.v4 { return number == 0 || number == 0x7F00_0001 || address == own }
        if address.high == 0, address.low == 0 { return takesIPv4 || twin != nil }
        // ::ffff:0:0/96 are IPv4's addresses, to a socket of IPv6.
        if address.high == 0, address.low >> 32 == 0xFFFF {
            let mapped = IPAddress(v4: UInt32(truncatingIfNeeded: address.low))
            return ListeningScope(mapped).isReached(own: own, twin: nil)
        }
        return twin != nil && (address == twin || address.high == 0 && address.low == 1)
    }
}
