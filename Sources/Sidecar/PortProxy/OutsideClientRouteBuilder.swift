// Chooses the source address that the program sees for an outside client, whether it arrived at the program's own published port
// or through a gateway.

import Identity
import Primitives
import Synchronization
import Workloads

/// A thread-safe table of the substitute addresses that represent outside clients, shared by the port proxy's thread and the
/// event loop.
final class SharedSubstituteAddressTable: Sendable {
    private let table = Mutex(SubstituteClientAddressPool())
    /// Whether the workload's network has routes for the IPv6 addresses that stand in for outside clients' real addresses.
    /// Launchers of earlier releases don't create these routes.
    fileprivate let hasRoutesOfIPv6 = Atomic(false)

    func updateIPv6Support(launcherProtocolLevel launcherLevel: UInt64) {
        hasRoutesOfIPv6.store(launcherLevel >= LaunchProtocolVersion.substitutingIPv6, ordering: .relaxed)
    }

    func assignSubstituteAddress(for client: IPAddress) -> IPAddress {
        table.withLock { $0.assignSubstituteAddress(for: client) }
    }

    var all: [(address: IPAddress, client: IPAddress)] { table.withLock { $0.all } }
}

struct OutsideClientRouteBuilder {
    let isVeth: Bool
    /// The workload's address; nil before its first certificate.
    let own: IPAddress?
    let ownV6: IPAddress?
    let substitutes: SharedSubstituteAddressTable

    /// Returns whether the workload can be shown the real address of `client` as the connection's source, instead of a substitute
    /// address.
    func canPreserveSourceAddress(of client: Endpoint) -> Bool {
        // Exclude addresses in the mesh's virtual IP ranges, which the workload would mistake for a peer's.
        isVeth && client.address.isIPv4 && !client.address.isLoopbackOrUnspecified
            && ![VirtualAddressRange.original, VirtualAddressRange(containing: own?.v4 ?? 0)].contains(
                VirtualAddressRange(containing: client.address.v4 ?? 0))
    }

    /// Returns the source and destination addresses for passing a connection from `client` to the workload. Returns nil if the
    /// addressing mode `route` can't be used for this client.
    func deliveryRoute(for client: Endpoint, via route: PortProxyAddressingMode, toPort port: UInt16)
        -> WorkloadDialRoute?
    {
        switch route {
        case .client:
            guard canPreserveSourceAddress(of: client) else { return nil }
            var way = WorkloadDialRoute.viaMeshNamespace(to: PortProxyAddress.v4, from: client, port: port)
            // Fall back to the next route if this one fails. This route needs `PortProxyAddress`, which a workload may lack if it
            // was started without published ports.
            way.isOptional = true
            return way
        case .standIn:
            return own.map {
                .viaWorkloadNamespace(
                    to: $0,
                    from: Endpoint(substitutes.assignSubstituteAddress(for: client.address), client.port),
                    port: port)
            }
        case .loopback:
            let source = Endpoint(substitutes.assignSubstituteAddress(for: client.address), client.port)
            return .viaWorkloadNamespace(to: IPAddress(v4: 0x7F00_0001), from: source, port: port)
        case .loopbackV6: return deliveryRoute(for: client, toIPv6: .loopbackV6, port: port)
        case .ownV6: return ownV6.map { deliveryRoute(for: client, toIPv6: $0, port: port) }
        }
    }

    /// Returns a route to an IPv6 `address` of the workload. Avoids ::1 as the source if possible, because programs trust that address.
    private func deliveryRoute(for client: Endpoint, toIPv6 address: IPAddress, port: UInt16)
        -> WorkloadDialRoute
    {
        guard substitutes.hasRoutesOfIPv6.load(ordering: .relaxed) else {
            return .viaWorkloadNamespace(to: address, from: Endpoint(address, 0), port: port)
        }
        let source: IPAddress = SubstituteClientAddressPool.ipv6Equivalent(
            of: substitutes.assignSubstituteAddress(for: client.address))
        return .viaWorkloadNamespace(to: address, from: Endpoint(source, client.port), port: port)
    }
}
