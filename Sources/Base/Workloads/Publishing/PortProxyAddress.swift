import Identity
import Primitives

/// Where the workload is reached from outside: a second address of eth0, by which its answers are told from its own calls.
package enum PortProxyAddress {
    /// 169.254.77.2
    package static let v4 = IPAddress(v4: 0xA9FE_4D02)
}
