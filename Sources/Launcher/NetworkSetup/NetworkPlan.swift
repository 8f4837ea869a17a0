// The two network namespaces of a workload, as a value.
//
//   W, the workload's                               M, the mesh side
//     eth0  OWN/16  ─────────── veth pair ───────────  m0  169.254.77.1/32
//     tap0  to the user-space stack                     lo  local 10.198.0.0/16, in table main
//     lo    127.0.0.1, local 10.199.0.0/16
//
//   That is for the range 10.198.0.0/15 (`MeshRange`). Its lower half goes via eth0, as does that of the alias;
//   10.198.0.1 and everything else into the TAP. On slirp there is no M and no veth: the TAP is called eth0, and
//   the default route carries the mesh too.
//
//   Programs take the address of the default route's device, or want the only one there is (consul). So on veth the TAP
//   has none, and the default route names eth0, behind two routes of /1 that lead into the TAP.
//
//   Where ports are published to the outside, eth0 has a second address, 169.254.77.2, to which clients' connections
//   are made from their own addresses: M takes every address for its own (`local default`), and a rule of W's leads
//   what comes from that address back by eth0, and nothing else.
//
//   eth0's prefix makes no route. It tells programs that serve their own network alone (dnsmasq, named's `localnets`) that
//   callers are in it, while those from outside the mesh aren't.
//
//   M's AnyIP route stands in table main, since table local is searched first, where it would swallow
//   the workload's own /32.
//
//   IPv6, on veth alone and where the kernel has it, in the domain's own /48:
//
//     eth0  OWN6/128 ────────── the same veth ─────────  m0  fe80::1/128
//     lo    local, the upper /49                         lo  local, the lower /49, in table main
//
//   The lower /49 goes via fe80::1; nothing else leads out of W. No address is looked for on the wire
//   before it is used (NODAD), and the kernel makes none by itself. The TAP has no IPv6: with a link-local
//   address it would begin to talk, and so start the user-space stack, by itself.

import Identity
import Primitives
import Workloads

package struct NetworkPlan: Equatable, Sendable {
    package enum Space: Hashable, Sendable { case workload, mesh }

    /// A file below /proc/sys, of the namespace that the writer is in.
    package struct Setting: Equatable, Sendable {
        package var path: String
        package var value: String
        /// The kernel may lack it, or refuse it.
        package var isOptional = false
    }

    package struct Route: Equatable, Sendable {
        package var destination: AddressPrefix
        package var gateway: IPAddress?
        package var device: String
        package var source: IPAddress?
        package var isLocal = false
        /// The kernel refuses to connect or send by a broadcast route, unless the socket asks for broadcasts.
        package var isBroadcast = false
        package var isInMainTable = true
        /// In W's table for answers to the outside.
        package var isOfPortRelay = false
        /// Of two routes to one destination, the kernel prefers the lower metric.
        package var metric: UInt32 = 0
    }

    package enum Step: Equatable, Sendable {
        case up(String)
        case mtu(String, UInt32)
        case address(AddressPrefix, String)
        case route(Route)
        /// Packets from this address are routed by the port proxy's table.
        case portProxyRule(AddressPrefix)
    }

    package struct Placed: Equatable, Sendable {
        package var space: Space
        package var step: Step
    }

    package static let vethMTU: UInt32 = 1500
    /// The kernel passes many TCP segments over the pair as one packet. This has room for a sidecar's largest write, 256 KiB.
    static let vethPacketBytes: UInt32 = 264 << 10
    package static let tapMTU = UInt32(StackNetwork.transmissionUnit)
    package static let workloadDevice = WorkloadDevice.name
    package static let meshDevice = "m0"
    package static func tapDevice(besideVeth: Bool) -> String { besideVeth ? "tap0" : workloadDevice }
    package static let meshGateway = IPAddress(v4: 0xA9FE_4D01)
    /// fe80::1
    package static let meshGatewayV6 = IPAddress(high: 0xFE80 << 48, low: 1)

    package var steps: [Placed]
    /// These steps run last, and each may fail: then there is no IPv6.
    package var stepsOfIPv6: [Placed]

    /// The routes for outside clients of a program that listens on IPv6 alone. Each may fail, as eth0's does on slirp.
    package static let substitutesOfIPv6: [Placed] = [("lo", 0), (workloadDevice, 2048)].map {
        device, metric in
        let route = Route(
            destination: AddressPrefix(SubstituteAddresses.baseV6, 120), device: device, isLocal: true,
            isInMainTable: false, metric: UInt32(metric))
        return Placed(space: .workload, step: .route(route))
    }

    /// - Parameters:
    ///   - datapath: `veth` or `slirp`.
    ///   - own: the workload's own VIPs.
    package init(
        datapath: WorkloadConfiguration.Datapath, own: OwnAddress, hasTAP: Bool, hasPortProxy: Bool = false
    ) {
        let source = IPAddress(v4: own.v4)
        steps = [Placed(space: .workload, step: .up("lo"))]
        if datapath == .veth { steps += NetworkPlan.veth(source, own.ranges) }
        if hasTAP {
            let gateway = IPAddress(v4: own.ranges.own.gateway.number)
            steps += NetworkPlan.tap(besideVeth: datapath == .veth, source, gateway)
        }
        if hasPortProxy, datapath == .veth { steps += NetworkPlan.portProxy }
        // Last, since the kernel wants its source to be there. Without one, a program's datagrams to a peer's
        // local half would come from that very address, and not from where the peer's datagrams went.
        var locals = [AddressPrefix(IPAddress(v4: VirtualAddresses.localHalf(of: own.ranges.own.first)), 16)]
        if own.ranges.own != .original {
            locals.append(AddressPrefix(IPAddress(v4: SubstituteAddresses.base), 24))
        }
        // A packet to the workload's own address reports eth0 as its device, and one to 127.0.0.1 reports lo. A reply that names
        // this device, by IP_PKTINFO or SO_BINDTODEVICE, uses only the routes of that device.
        for local in locals {
            for (metric, device) in ["lo", NetworkPlan.workloadDevice].enumerated() {
                let route = Route(
                    destination: local, device: device, source: source, isLocal: true, isInMainTable: false,
                    metric: UInt32(metric))
                steps.append(Placed(space: .workload, step: .route(route)))
            }
        }
        stepsOfIPv6 = datapath == .veth ? own.v6.map(NetworkPlan.ipv6) ?? [] : []
    }

    private static func veth(_ own: IPAddress, _ ranges: LaunchRanges) -> [Placed] {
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
        return mesh.map { Placed(space: .mesh, step: $0) }
            + workload.map { Placed(space: .workload, step: $0) }
    }

    private static let portProxy: [Placed] = {
        let address = AddressPrefix(PortProxyAddress.v4)
        let all = AddressPrefix(IPAddress(v4: 0), 0)
        return [
            Placed(space: .mesh, step: .route(Route(destination: address, device: meshDevice))),
            Placed(space: .mesh, step: .route(Route(destination: all, device: "lo", isLocal: true))),
            Placed(space: .workload, step: .address(address, workloadDevice)),
            Placed(
                space: .workload,
                step: .route(
                    Route(destination: all, gateway: meshGateway, device: workloadDevice, isOfPortRelay: true)
                )),
            Placed(space: .workload, step: .portProxyRule(address)),
        ]
    }()

    private static func tap(besideVeth: Bool, _ own: IPAddress, _ gateway: IPAddress) -> [Placed] {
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
            // A socket that is bound to eth0 can't use the TAP's routes, and the default route leads nowhere. These routes make
            // its calls fail at once. The kernel would ignore a route of the type `unreachable` for such a socket.
            steps += halves.map {
                .route(
                    Route(destination: $0, device: workloadDevice, source: own, isBroadcast: true, metric: 1))
            }
            steps.append(
                .route(Route(destination: all, gateway: meshGateway, device: workloadDevice, source: own)))
        }
        return steps.map { Placed(space: .workload, step: $0) }
    }

    /// Both ends are up by then, which addresses and routes of IPv6 want.
    private static func ipv6(_ own: IPAddress) -> [Placed] {
        let network = own.high & ~0xFFFF
        let lower = AddressPrefix(IPAddress(high: network, low: 0), 49)
        let upper = AddressPrefix(IPAddress(high: network | 0x8000, low: 0), 49)
        return [
            Placed(space: .mesh, step: .address(AddressPrefix(meshGatewayV6), meshDevice)),
            Placed(
                space: .mesh,
                step: .route(Route(destination: AddressPrefix(own), device: meshDevice))),
            Placed(space: .mesh, step: .route(Route(destination: lower, device: "lo", isLocal: true))),
            Placed(space: .workload, step: .address(AddressPrefix(own), workloadDevice)),
            Placed(
                space: .workload,
                step: .route(
                    Route(destination: lower, gateway: meshGatewayV6, device: workloadDevice))),
            Placed(
                space: .workload,
                step: .route(
                    Route(
                        destination: upper, device: "lo", source: own, isLocal: true,
                        isInMainTable: false))),
        ]
    }

    /// The sysctls to set in a namespace before a device is made in it.
    ///
    /// - Parameter pingGroups: group ids of user namespace A.
    package static func settings(_ space: Space, pingGroups: ClosedRange<UInt32>) -> [Setting] {
        // A new namespace inherits the host's forwarding, and its settings for devices. The ends of the veth pair share no
        // subnet, so hardening such as arp_ignore=2 would cut them off.
        let inherited: [Setting] = ["all", "default"].flatMap { devices in
            ["arp_ignore", "arp_filter", "rp_filter", "proxy_arp", "accept_local", "route_localnet"].map {
                Setting(path: "net/ipv4/conf/\(devices)/\($0)", value: "0", isOptional: true)
            }
        }
        let common =
            inherited + [
                Setting(path: "net/ipv4/ip_forward", value: "0"),
                // A connection here ends at the sidecar, so nothing is lost or queued on its way, and BBR's pacing would only cost time.
                Setting(path: "net/ipv4/tcp_congestion_control", value: "reno", isOptional: true),
            ]
        switch space {
        // Deliveries come from the callers' ports, which those use again within a second.
        case .mesh: return common + [Setting(path: "net/ipv4/tcp_tw_reuse", value: "1", isOptional: true)]
        case .workload:
            return common + [
                Setting(path: "net/ipv4/ip_unprivileged_port_start", value: "0"),
                // The sidecar finds a UDP listener by the refusals of other routes, so those mustn't be rate-limited.
                Setting(path: "net/ipv4/icmp_ratemask", value: "0", isOptional: true),
                Setting(path: "net/ipv6/icmp/ratelimit", value: "0", isOptional: true),
                // A server that reloads by SO_REUSEPORT, as Caddy does, would reset the connections in its former listener's queue.
                Setting(path: "net/ipv4/tcp_migrate_req", value: "1", isOptional: true),
                Setting(
                    path: "net/ipv4/ping_group_range",
                    value: "\(pingGroups.lowerBound) \(pingGroups.upperBound)"),
            ]
        }
    }

    /// For both ends of the veth pair, before it is made: no address but those of the plan, and no search
    /// for routers.
    package static let settingsOfIPv6 = [
        Setting(path: "net/ipv6/conf/default/addr_gen_mode", value: "1", isOptional: true),
        Setting(path: "net/ipv6/conf/default/accept_ra", value: "0", isOptional: true),
    ]

    /// For the TAP, before it is made.
    package static let withoutIPv6 = Setting(
        path: "net/ipv6/conf/default/disable_ipv6", value: "1", isOptional: true)
}
