// The reason why a host port can't be opened, with advice on fixing it.

import Identity
import Primitives

package enum PortBindFailure: String, Hashable, Sendable {
    case taken
    case privileged
    case noAddress = "no-address"
    case other

    /// Classifies a Linux errno of bind(2).
    package init(_ code: Int32) {
        switch code {
        case 98: self = .taken
        case 13: self = .privileged
        case 99: self = .noAddress
        default: self = .other
        }
    }
}

extension PortPublication {
    package func suggestedFix(for failure: PortBindFailure) -> String {
        let number = port.port
        let other = number < 1_024 ? UInt32(number) + 8_000 : UInt32(number) % 60_000 + 1
        switch failure {
        case .taken:
            return
                "another program is using it (see `ss -lnp sport = :\(number)`); stop that program, or "
                + "publish another port, "
                + "such as \(other):\(target)"
        case .privileged:
            return
                "only root may open ports below 1024: publish \(other):\(target), or allow it with "
                + "`sudo sysctl net.ipv4.ip_unprivileged_port_start=\(number)`"
        case .noAddress:
            return "this host has no address \(address?.description ?? ""); `ip addr` lists its addresses"
        case .other: return ""
        }
    }
}
