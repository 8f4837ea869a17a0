// Asks whether TCP ports of other hosts answer. No handshake is completed, so the programs behind them see no connection.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO

enum PortProbe {
    /// The kernel repeats a lost SYN after a second.
    private static let timeoutMilliseconds: Int = 1_500
    /// Stays well below the usual limit of descriptors.
    private static let groupsMaximum: Int = 100

    /// The endpoints of those groups in which every endpoint refuses the connection or stays silent.
    ///
    /// - Parameter groups: the addresses of one port each. A group that can't be probed counts as answered.
    static func unanswered(among groups: [[Endpoint]]) -> Set<Endpoint> {
        var unanswered: Set<Endpoint> = []
        for start in stride(from: 0, to: groups.count, by: groupsMaximum) {
            unanswered.formUnion(probe(Array(groups[start...].prefix(groupsMaximum))).joined())
        }
        return unanswered
    }

    private static func probe(_ groups: [[Endpoint]]) -> [[Endpoint]] {
        var answered: Set<Int> = []
        var waiting: [(group: Int, socket: Int32)] = []
        for (group, endpoints) in groups.enumerated() {
            for endpoint in endpoints {
                let socket: Int32? = Socket.make(
                    endpoint.address.isIPv4 ? AF_INET : AF_INET6, isBlocking: false)
                if let socket, mesh_withhold_handshake(socket) == 0 {
                    _ = Socket.connect(socket, to: endpoint)
                } else if endpoint.address.isIPv4 {
                    answered.insert(group)
                }
                if let socket { waiting.append((group, socket)) }
            }
        }
        let deadline: Int = MonotonicTime.awakeMilliseconds() + timeoutMilliseconds
        while !waiting.isEmpty {
            // A dropped answer wakes no process, so the sockets are polled.
            usleep(2_000)
            let isLate: Bool = MonotonicTime.awakeMilliseconds() > deadline
            for (group, socket) in waiting where mesh_handshake_was_answered(socket) != 0 {
                answered.insert(group)
            }
            waiting.removeAll { group, socket in
                guard answered.contains(group) || isLate || Poll.events(of: .output(socket)) != 0 else {
                    return false
                }
                close(socket)
                return true
            }
        }
        return groups.indices.filter { !answered.contains($0) }.map { groups[$0] }
    }
}
