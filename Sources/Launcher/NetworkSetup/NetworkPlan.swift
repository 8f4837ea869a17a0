// Describes the devices, addresses and routes of a workload's two network namespaces.
//
//   W, the workload's                               M, the mesh side
//     eth0  OWN/16  ─────────── veth pair ───────────  m0  169.254.77.1/32
//     tap0  to the user-space stack                     lo  local 10.198.0.0/16, in table main
//     lo    127.0.0.1, local 10.199.0.0/16
//
//   The diagram shows the range 10.198.0.0/15 (`VirtualAddressRange`). Its lower half is routed via eth0, as is that of the alias
//   range. 10.198.0.1 and all other addresses are routed to the TAP. The slirp datapath has no M and no veth: the TAP is named
//   eth0, and the default route also carries mesh traffic.
//
//   Programs use the address of the default route's device, or require a single address (Consul). So with veth the TAP has no
//   address, and the default route names eth0 but is shadowed by two /1 routes to the TAP.
//
//   With veth, if TCP ports are published externally, eth0 has a second address, 169.254.77.2. Outside clients' connections are
//   normally made to it from their original source addresses: M treats every address as local (`local default`), and a routing
//   rule in W sends only packets from that second address back via eth0.
//
//   eth0's prefix creates no route. It tells programs that serve only their own subnet (dnsmasq, named's `localnets`) that mesh
//   callers are in it, and outside clients aren't.
//
//   M's AnyIP route is in table main, because in table local, which is searched first, it would shadow the workload's own /32.
//
//   IPv6 uses the domain's own /48, and is available only with veth and kernel support:
//
//     eth0  OWN6/128 ────────── the same veth ─────────  m0  fe80::1/128
//     lo    local, the upper /49                         lo  local, the lower /49, in table main
//
//   The lower /49 is routed via fe80::1; no other IPv6 route leaves W. Duplicate address detection (NODAD) and automatic
//   addresses are disabled. The TAP has no IPv6, because with a link-local address it would send packets unprompted, which would
//   start the user-space stack.

import Identity
import Primitives
import Workloads

package struct NetworkPlan: Equatable, Sendable {
    package enum Namespace: Hashable, Sendable { case workload, mesh }

    /// A sysctl: a file under /proc/sys, which applies to the network namespace of the process that writes it.
    package struct Sysctl: Equatable, Sendable {
        package var path: String
        package var value: String
        /// Whether it is acceptable for the kernel to lack or reject this setting.
        package var isOptional = false
    }

    package struct Route: Equatable, Sendable {
        package var destination: AddressPrefix
        package var gateway: IPAddress?
        package var device: String
        package var source: IPAddress?
        package var isLocal = false
        /// Whether this is a broadcast route, over which the kernel refuses to connect or send unless the socket has SO_BROADCAST.
        package var isBroadcast = false
        package var isInMainTable = true
        /// Whether the route goes into the workload's separate routing table, which routes replies to clients outside the mesh.
        package var isOfPortRelay = false
        /// Of two routes to one destination, the kernel prefers the lower metric.
        package var metric: UInt32 = 0
    }

    package enum Step: Equatable, Sendable {
        case up(String)
        case mtu(String, UInt32)
        case address(AddressPrefix, String)
        case route(Route)
        /// A routing rule: packets with this source address use the port proxy's routing table.
        case portProxyRule(AddressPrefix)
    }

    package struct NamespacedStep: Equatable, Sendable {
        package var space: Namespace
        package var step: Step
    }

    package static let vethMTU: UInt32 = 1500
    /// The maximum GSO packet size on the veth pair, which carries many TCP segments as one packet. A sidecar's largest write
    /// (256 KiB) fits.
    static let vethPacketBytes: UInt32 = 264 << 10
    package static let tapMTU = UInt32(UserSpaceStackNetwork.transmissionUnit)
    package static let workloadDevice = WorkloadNetworkInterface.name
    package static let meshDevice = "m0"
    package static func tapDevice(besideVeth: Bool) -> String { besideVeth ? "tap0" : workloadDevice }
    package static let meshGateway = IPAddress(v4: 0xA9FE_4D01)
    /// fe80::1
    package static let meshGatewayV6 = IPAddress(high: 0xFE80 << 48, low: 1)

    package var steps: [NamespacedStep]
    /// The steps that configure IPv6. They run after `steps`, and if one fails the workload has no IPv6.
    package var stepsOfIPv6: [NamespacedStep]

    /// An IPv6-only listener sees substitute addresses instead of the real addresses of clients outside the mesh. These steps add
    /// local routes for the substitute addresses, and may fail. With slirp, adding the route on eth0 does fail.
    package static let substitutesOfIPv6: [NamespacedStep] = [("lo", 0), (workloadDevice, 2048)].map {
        device, metric in
        let route = Route(
            destination: AddressPrefix(SubstituteClientAddressPool.baseV6, 120), device: device,
            isLocal: true,
            isInMainTable: false, metric: UInt32(metric))
        return NamespacedStep(space: .workload, step: .route(route))
    }

    /// Plans the networks of a workload.
    ///
    /// - Parameters:
    ///   - datapath: `veth` or `slirp`.
    ///   - own: the workload's virtual IPs.
    package init(
        datapath: WorkloadConfiguration.Datapath, own: WorkloadVirtualIPs, hasTAP: Bool,
        hasPortProxy: Bool = false
    ) {
        let source = IPAddress(v4: own.v4)
        steps = [NamespacedStep(space: .workload, step: .up("lo"))]
        if datapath == .veth { steps += NetworkPlan.vethSetupSteps(source, own.ranges) }
        if hasTAP {
            let gateway = IPAddress(v4: own.ranges.own.gateway.number)
            steps += NetworkPlan.tapSetupSteps(
                alongsideVeth: datapath == .veth, workloadAddress: source, gateway: gateway)
        }
        if hasPortProxy, datapath == .veth { steps += NetworkPlan.portProxy }
        // Add the local routes last, because their source address must already exist. The routes need an explicit source: without
        // one, a datagram would get its destination address as its source, but the peer expects the workload's address.
        var locals = [
            AddressPrefix(
                IPAddress(
                    v4: VirtualAddressTable.sourceAddressForLoopbackDelivery(from: own.ranges.own.first)), 16)
        ]
        if own.ranges.own != .original {
            locals.append(AddressPrefix(IPAddress(v4: SubstituteClientAddressPool.base), 24))
        }
        // Add each route on both lo and eth0. A packet to the workload's own address reports eth0 as its device, and a packet to
        // 127.0.0.1 reports lo. A reply that selects a device (IP_PKTINFO or SO_BINDTODEVICE) uses only that device's routes.
        for local in locals {
            for (metric, device) in ["lo", NetworkPlan.workloadDevice].enumerated() {
                let route = Route(
                    destination: local, device: device, source: source, isLocal: true, isInMainTable: false,
                    metric: UInt32(metric))
                steps.append(NamespacedStep(space: .workload, step: .route(route)))
            }
        }
        stepsOfIPv6 = datapath == .veth ? own.v6.map(NetworkPlan.ipv6SetupSteps) ?? [] : []
    }

    private static func vethSetupSteps(_ own: IPAddress, _ ranges: InstanceAddressRanges) -> [NamespacedStep]
    {
        var mesh: [Step] = [
            .up("lo"), .address(AddressPrefix(meshGateway), meshDevice), .up(meshDevice),
            .route(Route(destination: AddressPrefix(own), device: meshDevice)),
        ]
        var workload: [Step] = [
            .address(AddressPrefix(own, 16), workloadDevice), .up(workloadDevice),
            .route(Route(destination: AddressPrefix(meshGateway), device: workloadDevice, source: own)),
        ]
        for case let range? in [ranges.own, ranges.alias] {
            let peers = AddressPrefix(IPAddress(v4: range.first), 16)
            mesh.append(.route(Route(destination: peers, device: "lo", isLocal: true)))
            workload.append(
                .route(Route(destination: peers, gateway: meshGateway, device: workloadDevice, source: own)))
        }
        return mesh.map { NamespacedStep(space: .mesh, step: $0) }
            + workload.map { NamespacedStep(space: .workload, step: $0) }
    }

    private static let portProxy: [NamespacedStep] = {
        let address = AddressPrefix(PortProxyAddress.v4)
        let all = AddressPrefix(IPAddress(v4: 0), 0)
        return [
            NamespacedStep(space: .mesh, step: .route(Route(destination: address, device: meshDevice))),
            NamespacedStep(space: .mesh, step: .route(Route(destination: all, device: "lo", isLocal: true))),
            NamespacedStep(space: .workload, step: .address(address, workloadDevice)),
            NamespacedStep(
                space: .workload,
                step: .route(
                    Route(destination: all, gateway: meshGateway, device: workloadDevice, isOfPortRelay: true)
                )),
            NamespacedStep(space: .workload, step: .portProxyRule(address)),
        ]
    }()

    private static func tapSetupSteps(
        alongsideVeth besideVeth: Bool, workloadAddress own: IPAddress, gateway: IPAddress
    )
        -> [NamespacedStep]
    {
        let device = tapDevice(besideVeth: besideVeth)
        let all = AddressPrefix(IPAddress(v4: 0), 0)
        let halves = [AddressPrefix(IPAddress(v4: 0), 1), AddressPrefix(IPAddress(v4: 1 << 31), 1)]
        var steps: [Step] = [.mtu(device, tapMTU)]
        if !besideVeth { steps.append(.address(AddressPrefix(own), device)) }
        steps += [
            .up(device), .route(Route(destination: AddressPrefix(gateway), device: device, source: own)),
        ]
        for destination in besideVeth ? halves : [all] {
            steps.append(
                .route(Route(destination: destination, gateway: gateway, device: device, source: own)))
        }
        if besideVeth {
            // A socket bound to eth0 can't use the TAP's routes, and the default route drops its packets. Add broadcast routes,
            // so that such a socket's connections fail immediately. An `unreachable` route wouldn't work: the kernel ignores it
            // for such a socket.
            steps += halves.map {
                .route(
                    Route(destination: $0, device: workloadDevice, source: own, isBroadcast: true, metric: 1))
            }
            steps.append(
                .route(Route(destination: all, gateway: meshGateway, device: workloadDevice, source: own)))
        }
        return steps.map { NamespacedStep(space: .workload, step: $0) }
    }

    /// Returns the steps that configure IPv6. They require both ends of the veth pair to be up.
    private static func ipv6SetupSteps(_ own: IPAddress) -> [NamespacedStep] {
        let network = own.high & ~0xFFFF
        let lower = AddressPrefix(IPAddress(high: network, low: 0), 49)
        let upper = AddressPrefix(IPAddress(high: network | 0x8000, low: 0), 49)
        return [
            NamespacedStep(space: .mesh, step: .address(AddressPrefix(meshGatewayV6), meshDevice)),
            NamespacedStep(
                space: .mesh,
                step: .route(Route(destination: AddressPrefix(own), device: meshDevice))),
            NamespacedStep(
                space: .mesh, step: .route(Route(destination: lower, device: "lo", isLocal: true))),
            NamespacedStep(space: .workload, step: .address(AddressPrefix(own), workloadDevice)),
            NamespacedStep(
                space: .workload,
                step: .route(
                    Route(destination: lower, gateway: meshGatewayV6, device: workloadDevice))),
            NamespacedStep(
                space: .workload,
                step: .route(
                    Route(
                        destination: upper, device: "lo", source: own, isLocal: true,
                        isInMainTable: false))),
        ]
    }

    /// Returns the sysctls to set in a network namespace before any device is created in it.
    ///
    /// - Parameter pingGroups: the groups that may open ping sockets, as IDs in the launch's outer user namespace.
    package static func sysctls(_ space: Namespace, pingGroups: ClosedRange<UInt32>) -> [Sysctl] {
        // Reset the forwarding and per-device settings that a new namespace inherits from the host. The ends of the veth pair
        // share no subnet, so hardening such as arp_ignore=2 would disconnect them.
        let inherited: [Sysctl] = ["all", "default"].flatMap { devices in
            ["arp_ignore", "arp_filter", "rp_filter", "proxy_arp", "accept_local", "route_localnet"].map {
                Sysctl(path: "net/ipv4/conf/\(devices)/\($0)", value: "0", isOptional: true)
            }
        }
        let common =
            inherited + [
                Sysctl(path: "net/ipv4/ip_forward", value: "0"),
                // Use Reno: connections terminate at the local sidecar, with no loss or queueing, so BBR's pacing would only add delay.
                Sysctl(path: "net/ipv4/tcp_congestion_control", value: "reno", isOptional: true),
            ]
        switch space {
        // Allow TIME_WAIT reuse, because inbound connections are made from the callers' source ports, which may recur within a second.
        case .mesh: return common + [Sysctl(path: "net/ipv4/tcp_tw_reuse", value: "1", isOptional: true)]
        case .workload:
            return common + [
                Sysctl(path: "net/ipv4/ip_unprivileged_port_start", value: "0"),
                // Disable ICMP rate limits, because the sidecar finds a program's UDP listener by trying addresses, and needs the
                // ICMP errors from those that have none.
                Sysctl(path: "net/ipv4/icmp_ratemask", value: "0", isOptional: true),
                Sysctl(path: "net/ipv6/icmp/ratelimit", value: "0", isOptional: true),
                // Without this, a server that reloads using SO_REUSEPORT, as Caddy does, would reset the connections queued on
                // its old listener.
                Sysctl(path: "net/ipv4/tcp_migrate_req", value: "1", isOptional: true),
                Sysctl(
                    path: "net/ipv4/ping_group_range",
                    value: "\(pingGroups.lowerBound) \(pingGroups.upperBound)"),
            ]
        }
    }

    /// The sysctls that disable automatic IPv6 addresses and router discovery. Set them on both sides before creating the veth pair.
    package static let settingsOfIPv6 = [
        Sysctl(path: "net/ipv6/conf/default/addr_gen_mode", value: "1", isOptional: true),
        Sysctl(path: "net/ipv6/conf/default/accept_ra", value: "0", isOptional: true),
    ]

    /// The sysctl that disables IPv6 on new devices. Set it before creating the TAP.
    package static let withoutIPv6 = Sysctl(
        path: "net/ipv6/conf/default/disable_ipv6", value: "1", isOptional: true)
}
