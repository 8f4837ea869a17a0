// The routes by which the sidecar can reach a port of the workload, in the order in which they are tried.

import Identity
import Primitives
import Workloads

/// A way to reach the workload: a network namespace, the source address that the workload will see, and an address that it may
/// listen on.
struct WorkloadRoute {
    var kind: SocketKind
    var source: Endpoint
    var destination: Endpoint
    /// Whether the workload's network may not support this route, in which case the next route is tried.
    var isOptional = false

    /// The source endpoint for datagrams. In the workload's own namespace, the source port must differ from the destination port,
    /// or the program couldn't bind that port.
    var datagramSource: Endpoint {
        kind.location == .workload && source.port == destination.port ? Endpoint(source.address, 0) : source
    }

    /// Returns a route from the peer's virtual IP, in the mesh-side namespace, to the workload's own address.
    static func viaMeshNamespace(_ address: IPAddress, from source: Endpoint, to port: UInt16)
        -> WorkloadRoute
    {
        route(.mesh, from: source, to: address, port)
    }

    /// Returns a route within the workload's namespace, from a local address that represents the peer.
    static func viaWorkloadNamespace(_ address: IPAddress, from source: Endpoint, to port: UInt16)
        -> WorkloadRoute
    {
        route(.workload, from: source, to: address, port)
    }

    private static func route(
        _ location: SocketKind.Location, from source: Endpoint, to address: IPAddress, _ port: UInt16
    ) -> WorkloadRoute {
        WorkloadRoute(
            kind: SocketKind(location: location, use: .streams, isIPv6: address.isV6), source: source,
            destination: Endpoint(address, port))
    }
}

struct WorkloadRoutes {
    /// The primary routes: to the workload's own address, then to 127.0.0.1 for programs that listen only there.
    var first: [WorkloadRoute]
    /// Returns the fallback routes, for programs that listen only on IPv6. They are computed lazily, because nearly every program
    /// accepts one of `first`.
    var rest: () -> [WorkloadRoute] = { [] }

    /// The virtual IP at which the workload reaches the calling peer, with that peer's source port. Nil for an outside client,
    /// and if the workload has no address of its own.
    var caller: Endpoint?

    init(_ first: [WorkloadRoute]) { self.first = first }

    /// Creates the routes to a `--beside` program, which shares the sidecar's network namespace.
    init(beside port: UInt16, from source: IPAddress) {
        first = [
            .viaWorkloadNamespace(
                IPAddress(v4: 0x7F00_0001),
                from: Endpoint(StandaloneSidecarMode.loopbackSourceAddress(forVIP: source), 0), to: port
            )
        ]
        rest = {
            var route: WorkloadRoute = .viaWorkloadNamespace(
                .loopbackV6, from: Endpoint(.loopbackV6, 0), to: port)
            // The route is optional, because many containers have no IPv6.
            route.isOptional = true
            return [route]
        }
    }

    /// Creates the routes to the workload's `port`.
    ///
    /// - Parameters:
    ///   - own: the workload's address, or nil before its first certificate.
    ///   - source: the caller's virtual IP and port.
    ///   - localSource: the caller's alias in the upper ("local") half of the virtual address range. This is the source for the
    ///     route to 127.0.0.1, and for all routes with `slirp`.
    ///   - ipv6: returns the IPv6 equivalent of an address, or nil without IPv6.
    init(
        to port: UInt16, own: IPAddress?, from source: Endpoint, or localSource: Endpoint, isVeth: Bool,
        ipv6: @escaping (IPAddress) -> IPAddress?
    ) {
        let loopback = WorkloadRoute.viaWorkloadNamespace(
            IPAddress(v4: 0x7F00_0001), from: localSource, to: port)
        guard let own else {
            first = [loopback]
            return
        }
        let usual: WorkloadRoute =
            isVeth
            ? .viaMeshNamespace(own, from: source, to: port)
            : .viaWorkloadNamespace(own, from: localSource, to: port)
        first = [usual, loopback]
        caller = source
        rest = {
            guard let own = ipv6(own), let from = ipv6(source.address),
                let localFrom = ipv6(localSource.address)
            else { return [] }
            return [
                .viaMeshNamespace(own, from: Endpoint(from, source.port), to: port),
                .viaWorkloadNamespace(.loopbackV6, from: Endpoint(localFrom, localSource.port), to: port),
            ]
        }
    }
}

extension IPAddress {
    /// ::1
    static let loopbackV6 = IPAddress(high: 0, low: 1)
}
