import Identity
import Primitives

/// The address at which outside clients reach the workload. Using this second address of eth0 distinguishes the workload's
/// replies from its own calls.
package enum PortProxyAddress {
    /// The IPv4 address, 169.254.77.2.
    package static let v4 = IPAddress(v4: 0xA9FE_4D02)
}
