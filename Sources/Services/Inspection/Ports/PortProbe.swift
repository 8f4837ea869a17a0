// Probes whether TCP ports of other hosts respond. No handshake is completed, so the listening programs see no connection.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO

enum PortProbe {
    /// The probe's timeout. Allows for one lost SYN, which the kernel retransmits after a second.
    private static let timeoutMilliseconds: Int = 1_500
    /// The maximum number of groups probed at a time, chosen to stay well below the usual file descriptor limit.
    private static let groupsMaximum: Int = 100

    /// Returns the endpoints of each group in which every endpoint refuses the connection or doesn't respond.
    ///
    /// - Parameter groups: one group per port, listing that port's addresses. If no probe socket can be set up for an IPv4
    ///   address, its group counts as having responded.
    static func unresponsiveEndpoints(in groups: [[Endpoint]]) -> Set<Endpoint> {
        var unanswered: Set<Endpoint> = []
        for start in stride(from: 0, to: groups.count, by: groupsMaximum) {
            unanswered.formUnion(unresponsiveGroups(Array(groups[start...].prefix(groupsMaximum))).joined())
        }
        return unanswered
    }

    private static func unresponsiveGroups(_ groups: [[Endpoint]]) -> [[Endpoint]] {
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
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + timeoutMilliseconds
        while !waiting.isEmpty {
            // Check the sockets periodically. `mesh_withhold_handshake` makes the kernel drop the reply to the SYN, so that reply
            // doesn't wake the process.
            usleep(2_000)
            let isLate: Bool = MonotonicTime.millisecondsExcludingSuspend() > deadline
            for (group, socket) in waiting where mesh_handshake_was_answered(socket) != 0 {
                answered.insert(group)
            }
            waiting.removeAll { group, socket in
                guard answered.contains(group) || isLate || Poll.pendingEvents(of: .output(socket)) != 0
                else {
                    return false
                }
                close(socket)
                return true
            }
        }
        return groups.indices.filter { !answered.contains($0) }.map { groups[$0] }
    }
}
