// Checks whether this host has the IP addresses at which one of mesh's own workloads publishes ports. Only the host that has an
// address opens its ports.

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
