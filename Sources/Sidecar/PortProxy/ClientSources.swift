// The source address by which the program sees an outside client, whether it came by the program's own port or by a gateway.

import Identity
import Primitives
import Synchronization
import Workloads

/// The table that the port proxy's thread and the event loop share.
final class SharedSubstituteAddresses: Sendable {
    private let table = Mutex(SubstituteAddresses())
    /// False below a launcher of an earlier release.
    fileprivate let hasRoutesOfIPv6 = Atomic(false)

    func adopt(launcherLevel: UInt64) {
        hasRoutesOfIPv6.store(launcherLevel >= LaunchProtocolLevel.substitutingIPv6, ordering: .relaxed)
    }

    func address(for client: IPAddress) -> IPAddress { table.withLock { $0.address(for: client) } }

    var all: [(address: IPAddress, client: IPAddress)] { table.withLock { $0.all } }
}

struct ClientSources {
    let isVeth: Bool
    /// The workload's address; nil before its first certificate.
    let own: IPAddress?
    let ownV6: IPAddress?
    let substitutes: SharedSubstituteAddresses

    /// Whether the workload can see a client by the address that it has.
    func isSeenAsItself(_ client: Endpoint) -> Bool {
        // The workload would take an address of the mesh's ranges for a peer's.
        isVeth && client.address.isIPv4 && !client.address.isOfHostAlone
            && ![MeshRange.original, MeshRange(containing: own?.v4 ?? 0)].contains(
                MeshRange(containing: client.address.v4 ?? 0))
    }

    /// Nil where there is no such way for this client.
    func way(for client: Endpoint, by route: PortProxyRoute, to port: UInt16) -> WorkloadRoute? {
        switch route {
        case .client:
            guard isSeenAsItself(client) else { return nil }
            var way = WorkloadRoute.own(PortProxyAddress.v4, from: client, to: port)
            // A workload that was started without published ports lacks that address.
            way.isOptional = true
            return way
        case .standIn:
            return own.map {
                .local($0, from: Endpoint(substitutes.address(for: client.address), client.port), to: port)
            }
        case .loopback:
            let source = Endpoint(substitutes.address(for: client.address), client.port)
            return .local(IPAddress(v4: 0x7F00_0001), from: source, to: port)
        case .loopbackV6: return way(for: client, toV6: .loopbackV6, port)
        case .ownV6: return ownV6.map { way(for: client, toV6: $0, port) }
        }
    }

    /// The source must not be ::1 if that can be avoided, because programs trust that address.
    private func way(for client: Endpoint, toV6 address: IPAddress, _ port: UInt16) -> WorkloadRoute {
        guard substitutes.hasRoutesOfIPv6.load(ordering: .relaxed) else {
            return .local(address, from: Endpoint(address, 0), to: port)
        }
        let source: IPAddress = SubstituteAddresses.v6(of: substitutes.address(for: client.address))
        return .local(address, from: Endpoint(source, client.port), to: port)
    }
}
