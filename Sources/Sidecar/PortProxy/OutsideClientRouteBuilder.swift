// Chooses the source address that the program sees for an outside client, whether it arrived at the program's own published port
// or through a gateway.

import Identity
import Primitives
import Synchronization
import Workloads

/// A thread-safe table of the substitute addresses that represent outside clients, shared by the port proxy's thread and the
/// event loop.
final class SharedSubstituteAddresses: Sendable {
    private let table = Mutex(SubstituteClientAddressPool())
    /// Whether the workload's network has routes for IPv6 substitute addresses. Launchers of earlier releases don't create them.
    fileprivate let hasRoutesOfIPv6 = Atomic(false)

    func setLauncherProtocolLevel(_ launcherLevel: UInt64) {
        hasRoutesOfIPv6.store(launcherLevel >= LaunchProtocolVersion.substitutingIPv6, ordering: .relaxed)
    }

    func address(for client: IPAddress) -> IPAddress {
        table.withLock { $0.assignSubstituteAddress(for: client) }
    }

    var all: [(address: IPAddress, client: IPAddress)] { table.withLock { $0.all } }
}

struct OutsideClientRouteBuilder {
    let isVeth: Bool
    /// The workload's address; nil before its first certificate.
    let own: IPAddress?
    let ownV6: IPAddress?
    let substitutes: SharedSubstituteAddresses

    /// Returns whether the workload can see `client` at its real address instead of a substitute.
    func keepsRealAddress(_ client: Endpoint) -> Bool {
        // Exclude addresses in the mesh's virtual IP ranges, which the workload would mistake for a peer's.
        isVeth && client.address.isIPv4 && !client.address.isLoopbackOrUnspecified
            && ![VirtualAddressRange.original, VirtualAddressRange(containing: own?.v4 ?? 0)].contains(
                VirtualAddressRange(containing: client.address.v4 ?? 0))
    }

    /// Returns the addresses with which to deliver `client` over `route`, or nil if that route isn't available for it.
    func workloadRoute(for client: Endpoint, by route: PortProxyRoute, to port: UInt16) -> WorkloadRoute? {
        switch route {
        case .client:
            guard keepsRealAddress(client) else { return nil }
            var way = WorkloadRoute.viaMeshNamespace(PortProxyAddress.v4, from: client, to: port)
            // Let the next route be tried if this one fails. A workload that was started without published ports doesn't have the
            // port proxy's address in its network.
            way.isOptional = true
            return way
        case .standIn:
            return own.map {
                .viaWorkloadNamespace(
                    $0, from: Endpoint(substitutes.address(for: client.address), client.port), to: port)
            }
        case .loopback:
            let source = Endpoint(substitutes.address(for: client.address), client.port)
            return .viaWorkloadNamespace(IPAddress(v4: 0x7F00_0001), from: source, to: port)
        case .loopbackV6: return workloadRoute(for: client, toV6: .loopbackV6, port)
        case .ownV6: return ownV6.map { workloadRoute(for: client, toV6: $0, port) }
        }
    }

    /// Returns a route to an IPv6 `address` of the workload. Avoids ::1 as the source if possible, because programs trust that address.
    private func workloadRoute(for client: Endpoint, toV6 address: IPAddress, _ port: UInt16) -> WorkloadRoute
    {
        guard substitutes.hasRoutesOfIPv6.load(ordering: .relaxed) else {
            return .viaWorkloadNamespace(address, from: Endpoint(address, 0), to: port)
        }
        let source: IPAddress = SubstituteClientAddressPool.ipv6Equivalent(
            of: substitutes.address(for: client.address))
        return .viaWorkloadNamespace(address, from: Endpoint(source, client.port), to: port)
    }
}
