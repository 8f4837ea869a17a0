// The routes by which the sidecar can reach a port of the workload, in the order in which they are tried.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

/// A way to reach the workload: a network namespace, the source address that the workload will see, and an address that it may
/// listen on.
struct WorkloadDialRoute {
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

    /// Binds a pooled TCP socket to `source`, and connects it to `destination`. The socket then resets on close.
    ///
    /// - Returns: 0 or EISCONN if the socket is connected, EINPROGRESS or EALREADY if it is still connecting, or another errno.
    func connect(_ socket: Int32, from source: Endpoint) -> Int32 {
        Socket.setResetOnClose(socket)
        // Let connect(2) choose the port, because bind(2) would need a port that no other connection uses.
        if source.port == 0 { Socket.set(.bindAddressNoPort, on: socket) }
        var code: Int32 = Socket.bind(socket, to: source)
        // The sidecar has a listener at the source if the calling peer serves the same port.
        if code == EADDRINUSE, kind.location == .mesh {
            Socket.set(.reusePort, on: socket)
            code = Socket.bind(socket, to: source)
        }
        if code == 0 { code = Socket.connect(socket, to: destination) }
        // A local handshake normally ends during the first call, and the second call returns its result. A send would report the
        // same result, but the caller's bytes may not have arrived yet, and a refusal must still select the next route.
        return code == EINPROGRESS ? Socket.connect(socket, to: destination) : code
    }

    /// Returns a route that starts in the network namespace at mesh's end of the veth pair. For a peer, the route leads to the
    /// workload's own address, with the peer's virtual IP as the source.
    static func viaMeshNamespace(to address: IPAddress, from source: Endpoint, port: UInt16)
        -> WorkloadDialRoute
    {
        makeRoute(in: .mesh, from: source, to: address, port: port)
    }

    /// Returns a route within the workload's namespace, from a local address that represents the peer.
    static func viaWorkloadNamespace(to address: IPAddress, from source: Endpoint, port: UInt16)
        -> WorkloadDialRoute
    {
        makeRoute(in: .workload, from: source, to: address, port: port)
    }

    private static func makeRoute(
        in location: SocketKind.TargetNamespace, from source: Endpoint, to address: IPAddress, port: UInt16
    ) -> WorkloadDialRoute {
        WorkloadDialRoute(
            kind: SocketKind(location: location, use: .streams, isIPv6: address.isV6), source: source,
            destination: Endpoint(address, port))
    }
}

struct WorkloadDialRoutes {
    /// The primary routes. For a peer, they normally lead to the workload's own address, then to 127.0.0.1 for programs that
    /// listen only there.
    var first: [WorkloadDialRoute]
    /// Returns the fallback routes, for example for programs that listen only on IPv6. These routes are computed lazily, because
    /// one of the routes in `first` normally works.
    var rest: () -> [WorkloadDialRoute] = { [] }

    /// The caller as the workload addresses it: the caller's virtual IP and source port. Nil if there is none, for example for a
    /// caller outside the mesh, or if the workload has no address of its own.
    var caller: Endpoint?

    init(_ first: [WorkloadDialRoute]) { self.first = first }

    /// Creates the routes to a `--beside` program, which shares the sidecar's network namespace.
    init(beside port: UInt16, from source: IPAddress) {
        first = [
            .viaWorkloadNamespace(
                to: IPAddress(v4: 0x7F00_0001),
                from: Endpoint(StandaloneSidecarMode.loopbackSourceAddress(forVIP: source), 0), port: port
            )
        ]
        rest = {
            var route: WorkloadDialRoute = .viaWorkloadNamespace(
                to: .loopbackV6, from: Endpoint(.loopbackV6, 0), port: port)
            // The route is optional, because many containers have no IPv6.
            route.isOptional = true
            return [route]
        }
    }

    /// Creates the routes to the workload's `port`.
    ///
    /// - Parameters:
    ///   - own: the workload's address, or nil until the workload has its first certificate.
    ///   - source: the caller's virtual IP and port.
    ///   - localSource: a second address for the caller, in the upper ("local") half of the virtual address range. The route to
    ///     127.0.0.1 uses this address as its source. With the `slirp` datapath, all routes do.
    ///   - ipv6: returns the IPv6 equivalent of an address, or nil without IPv6.
    init(
        to port: UInt16, own: IPAddress?, from source: Endpoint, or localSource: Endpoint, isVeth: Bool,
        ipv6: @escaping (IPAddress) -> IPAddress?
    ) {
        let loopback = WorkloadDialRoute.viaWorkloadNamespace(
            to: IPAddress(v4: 0x7F00_0001), from: localSource, port: port)
        guard let own else {
            first = [loopback]
            return
        }
        let usual: WorkloadDialRoute =
            isVeth
            ? .viaMeshNamespace(to: own, from: source, port: port)
            : .viaWorkloadNamespace(to: own, from: localSource, port: port)
        first = [usual, loopback]
        caller = source
        rest = {
            guard let own = ipv6(own), let from = ipv6(source.address),
                let localFrom = ipv6(localSource.address)
            else { return [] }
            return [
                .viaMeshNamespace(to: own, from: Endpoint(from, source.port), port: port),
                .viaWorkloadNamespace(
                    to: .loopbackV6, from: Endpoint(localFrom, localSource.port), port: port),
            ]
        }
    }
}

extension IPAddress {
    /// ::1
    static let loopbackV6 = IPAddress(high: 0, low: 1)
}
