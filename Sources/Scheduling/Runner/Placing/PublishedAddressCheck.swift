// A workload that belongs to mesh itself may publish ports at specific IP addresses. This file checks whether this host has those
// addresses, because only the host that has an address opens the ports on it.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum PublishedAddressCheck {
    /// Returns the first published address that this host doesn't have.
    static func firstAddressMissingOnThisHost(for spec: WorkloadSpec) -> IPAddress? {
        guard IdentityPattern.meshOwn.matches(spec.workload),
            let configuration = try? WorkloadConfiguration(canonical: spec.compiled)
        else { return nil }
        return configuration.publish.compactMap(\.address).first { !isLocalAddress($0) }
    }

    private static func isLocalAddress(_ address: IPAddress) -> Bool {
        guard let socket = Socket.makeBound(to: Endpoint(address, 0), .datagrams, isBlocking: true) else {
            return false
        }
        close(socket)
        return true
    }
}
