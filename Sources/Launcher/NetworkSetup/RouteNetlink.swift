// A routing netlink socket, using libnl-route-3. The socket stays bound to the network namespace in which it was opened, so one
// process can configure both namespaces without switching.

import CNetlink
import Glibc
import Identity
import Primitives
import Workloads

final class RouteNetlink {
    private let socket: OpaquePointer
    private var indexes: [String: Int32] = ["lo": 1]

    /// Opens a netlink socket in the calling thread's network namespace.
    init() throws(LaunchFailure) {
        guard let socket = nl_socket_alloc() else {
            throw LaunchFailure("cannot create a netlink socket", fix: "free some memory")
        }
        self.socket = socket
        try RouteNetlink.throwIfNetlinkError(
            nl_connect(socket, NETLINK_ROUTE), "cannot open a netlink socket")
    }

    deinit { nl_socket_free(socket) }

    /// Creates a veth pair. The ends get different interface indexes, because the kernel delays link state updates for a device
    /// whose peer has the same index, and reports it as not running until then.
    ///
    /// - Parameter peerNamespace: a descriptor of the namespace in which to create the peer.
    /// - Returns: the peer's interface index.
    func addVeth(
        _ name: String, peer: String, mtu: UInt32, peerNamespace: Int32
    ) throws(LaunchFailure) -> Int32 {
        guard let link = rtnl_link_veth_alloc() else { throw RouteNetlink.outOfMemory }
        // Releasing `link` also frees its veth peer. `rtnl_link_veth_get_peer` takes an extra reference, which is released separately.
        defer { rtnl_link_veth_release(link) }
        guard let other = rtnl_link_veth_get_peer(link) else { throw RouteNetlink.outOfMemory }
        defer { rtnl_link_put(other) }
        rtnl_link_set_name(link, name)
        rtnl_link_set_mtu(link, mtu)
        rtnl_link_set_name(other, peer)
        rtnl_link_set_mtu(other, mtu)
        rtnl_link_set_ns_fd(other, peerNamespace)
        var (result, index): (Int32, Int32) = (-NLE_EXIST, 0)
        // Each tunnel module of the host adds a device to a new namespace, so the usual index may be taken.
        for candidate in WorkloadNetworkInterface.indexes where result == -NLE_EXIST || result == -NLE_BUSY {
            index = candidate
            rtnl_link_set_ifindex(link, index)
            rtnl_link_set_ifindex(other, index + 1)
            result = rtnl_link_add(socket, link, NLM_F_CREATE | NLM_F_EXCL)
        }
        try RouteNetlink.throwIfNetlinkError(result, "cannot create the veth pair \(name), \(peer)")
        cacheIndex(name, index: index)
        return index + 1
    }

    /// Caches a device's interface index, to avoid querying the kernel.
    func cacheIndex(_ device: String, index: Int32) { indexes[device] = index }

    func configureLink(_ device: String, up: Bool = false, mtu: UInt32? = nil) throws(LaunchFailure) {
        let index = try index(of: device)
        guard let link = rtnl_link_alloc(), let wanted = rtnl_link_alloc() else {
            throw RouteNetlink.outOfMemory
        }
        defer {
            rtnl_link_put(link)
            rtnl_link_put(wanted)
        }
        rtnl_link_set_ifindex(link, index)
        if up { rtnl_link_set_flags(wanted, UInt32(IFF_UP)) }
        if let mtu { rtnl_link_set_mtu(wanted, mtu) }
        try RouteNetlink.throwIfNetlinkError(
            rtnl_link_change(socket, link, wanted, 0), "cannot configure the device \(device)")
    }

    /// Sets the device's maximum IPv4 GSO packet size. Linux before 6.3 lacks this setting, and keeps 64 KiB.
    func setMaximumGSOSize(_ bytes: UInt32, on device: String) {
        guard let index = try? index(of: device), let request = nlmsg_alloc_simple(Int32(RTM_SETLINK), 0)
        else { return }
        var link = ifinfomsg()
        link.ifi_index = index
        nlmsg_append(request, &link, MemoryLayout<ifinfomsg>.size, Int32(NLMSG_ALIGNTO))
        nla_put_u32(request, RouteNetlink.packetSizeAttribute, bytes)
        // nl_send_sync also frees the request.
        nl_send_sync(socket, request)
    }

    /// IFLA_GSO_IPV4_MAX_SIZE, which older headers lack.
    private static let packetSizeAttribute: Int32 = 63

    /// Adds an address to `device`. IPv6 addresses skip duplicate address detection, and IPv4 addresses create no prefix route.
    func addAddress(_ prefix: AddressPrefix, to device: String) throws(LaunchFailure) {
        let index = try index(of: device)
        guard let address = rtnl_addr_alloc() else { throw RouteNetlink.outOfMemory }
        defer { rtnl_addr_put(address) }
        let local = try RouteNetlink.makeNetlinkAddress(prefix)
        defer { nl_addr_put(local) }
        rtnl_addr_set_ifindex(address, index)
        try RouteNetlink.throwIfNetlinkError(
            rtnl_addr_set_local(address, local), "cannot use the address \(prefix)")
        rtnl_addr_set_flags(address, UInt32(prefix.address.isV6 ? IFA_F_NODAD : IFA_F_NOPREFIXROUTE))
        try RouteNetlink.throwIfNetlinkError(
            rtnl_addr_add(socket, address, 0), "cannot assign \(prefix) to \(device)")
    }

    func add(_ route: NetworkPlan.Route) throws(LaunchFailure) {
        let index = try index(of: route.device)
        guard let entry = rtnl_route_alloc(), let hop = rtnl_route_nh_alloc() else {
            throw RouteNetlink.outOfMemory
        }
        defer { rtnl_route_put(entry) }
        let destination = try RouteNetlink.makeNetlinkAddress(route.destination)
        defer { nl_addr_put(destination) }
        try RouteNetlink.throwIfNetlinkError(
            rtnl_route_set_dst(entry, destination), "cannot use \(route.destination)")
        let table = UInt32((route.isInMainTable ? RT_TABLE_MAIN : RT_TABLE_LOCAL).rawValue)
        rtnl_route_set_table(entry, route.isOfPortRelay ? RouteNetlink.portProxyTable : table)
        if route.metric != 0 { rtnl_route_set_priority(entry, route.metric) }
        if route.isLocal { rtnl_route_set_type(entry, UInt8(RTN_LOCAL)) }
        if route.isBroadcast { rtnl_route_set_type(entry, UInt8(RTN_BROADCAST)) }
        let scope = route.isLocal ? RT_SCOPE_HOST : route.gateway == nil ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE
        rtnl_route_set_scope(entry, UInt8(scope.rawValue))
        rtnl_route_nh_set_ifindex(hop, index)
        if let gateway = route.gateway {
            let address = try RouteNetlink.makeNetlinkAddress(AddressPrefix(gateway))
            defer { nl_addr_put(address) }
            rtnl_route_nh_set_gateway(hop, address)
            rtnl_route_nh_set_flags(hop, UInt32(RTNH_F_ONLINK))
        }
        // The route takes ownership of the next hop.
        rtnl_route_add_nexthop(entry, hop)
        if let source = route.source {
            let address = try RouteNetlink.makeNetlinkAddress(AddressPrefix(source))
            defer { nl_addr_put(address) }
            try RouteNetlink.throwIfNetlinkError(
                rtnl_route_set_pref_src(entry, address), "cannot use \(source)")
        }
        try RouteNetlink.throwIfNetlinkError(
            rtnl_route_add(socket, entry, NLM_F_EXCL),
            "cannot add the route to \(route.destination) on \(route.device)")
    }

    /// Adds a rule that routes replies from `source` using the port proxy's table, ahead of all tables but the kernel's local one.
    func addPortProxyRule(from source: AddressPrefix) throws(LaunchFailure) {
        guard let rule = rtnl_rule_alloc() else { throw RouteNetlink.outOfMemory }
        defer { rtnl_rule_put(rule) }
        let address = try RouteNetlink.makeNetlinkAddress(source)
        defer { nl_addr_put(address) }
        rtnl_rule_set_family(rule, source.address.isV6 ? AF_INET6 : AF_INET)
        try RouteNetlink.throwIfNetlinkError(rtnl_rule_set_src(rule, address), "cannot use \(source)")
        rtnl_rule_set_table(rule, RouteNetlink.portProxyTable)
        rtnl_rule_set_prio(rule, 100)
        rtnl_rule_set_action(rule, UInt8(FR_ACT_TO_TBL))
        try RouteNetlink.throwIfNetlinkError(
            rtnl_rule_add(socket, rule, NLM_F_EXCL), "cannot add the routing rule for replies from \(source)")
    }

    private static let portProxyTable: UInt32 = 77

    private func index(of device: String) throws(LaunchFailure) -> Int32 {
        if let known = indexes[device] { return known }
        var link: OpaquePointer?
        try RouteNetlink.throwIfNetlinkError(
            rtnl_link_get_kernel(socket, 0, device, &link), "cannot find the device \(device)")
        defer { rtnl_link_put(link) }
        let index = rtnl_link_get_ifindex(link)
        indexes[device] = index
        return index
    }

    private static func makeNetlinkAddress(_ prefix: AddressPrefix) throws(LaunchFailure) -> OpaquePointer {
        let family = prefix.address.isV6 ? AF_INET6 : AF_INET
        let bytes = prefix.address.bytes
        guard let address = nl_addr_build(family, bytes, bytes.count) else { throw outOfMemory }
        nl_addr_set_prefixlen(address, Int32(prefix.length))
        return address
    }

    private static var outOfMemory: LaunchFailure {
        LaunchFailure("libnl is out of memory", fix: "free some memory")
    }

    private static func throwIfNetlinkError(_ code: Int32, _ what: @autoclosure () -> String)
        throws(LaunchFailure)
    {
        guard code < 0 else { return }
        throw LaunchFailure("\(what()): \(String(cString: nl_geterror(code)))", fix: "")
    }
}
