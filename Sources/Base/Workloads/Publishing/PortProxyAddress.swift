import Identity
import Primitives

/// The address at which outside clients reach the workload, if they keep their real source addresses. This is a second address of
/// eth0, so that the workload's replies to these clients can be distinguished from its outgoing connections.
package enum PortProxyAddress {
    /// The IPv4 address, 169.254.77.2.
    package static let v4 = IPAddress(v4: 0xA9FE_4D02)
}
