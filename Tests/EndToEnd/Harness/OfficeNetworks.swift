// Fresh hosts on one "internet", 203.0.113.0/24, where several hosts can share a router. Every office uses 192.168.1.0/24.

import Foundation
import Testing

final class OfficeNetworks {
    /// A local network behind a router that translates addresses, and admits no connection.
    struct Office {
        let router: Host
        let hosts: [Host]
        /// The router's first public address.
        let address: String
    }

    private let root: Person
    private let bridge: Host
    private var all: [Host] = []
    private var addresses = 0

    /// - Parameter count: the number of hosts that the test will add.
    static func with(hosts count: Int, body: (OfficeNetworks) async throws -> Void) async throws {
        guard geteuid() == 0, let root = Person(uid: 0) else {
            try Skip.now("network namespaces that a bridge joins need root")
        }
        try Skip.unlessInstalled("ip", "nft", "curl", "python3", "sysctl")
        let turn = try await Turn.take(hosts: count)
        let networks = OfficeNetworks(root: root, bridge: try await Host("bridge", root))
        try await turn.run {
            try await networks.addBridge(to: networks.bridge)
            try await body(networks)
        } finally: {
            for host in networks.all { await host.stopHard() }
            for host in networks.all + [networks.bridge] { await host.end() }
        }
    }

    private init(root: Person, bridge: Host) {
        self.root = root
        self.bridge = bridge
    }

    func addPublicHosts(_ names: String...) async throws -> [Host] {
        var hosts: [Host] = []
        for name in names {
            hosts.append(try await add(name, to: bridge))
            try await renumber(hosts[hosts.count - 1])
        }
        return hosts
    }

    /// Adds an office whose hosts have the addresses from 192.168.1.2 on.
    ///
    /// - Parameter forwardsPort: whether the router forwards port 7400 to the first host.
    func addOffice(_ names: String..., forwardsPort: Bool = false) async throws -> Office {
        let router = try await add("\(names[0])-router", to: bridge)
        let address = try await renumber(router)
        try await addBridge(to: router)
        try await router.ip("-n", router.network, "address", "add", "192.168.1.1/24", "dev", "br0")
        try await router.succeed(
            ["ip", "netns", "exec", router.network, "sysctl", "-q", "-w", "net.ipv4.ip_forward=1"])
        let forward = forwardsPort ? "iifname eth0 tcp dport 7400 dnat to 192.168.1.2;" : ""
        try await router.filter(
            """
            chain before { type nat hook prerouting priority -100; \(forward) }
            chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }
            chain in { type filter hook input priority 0; iifname eth0 ct state new drop; }
            chain through { type filter hook forward priority 0; ct status dnat accept; iifname eth0 ct state new drop; }
            """)
        var hosts: [Host] = []
        for name in names {
            hosts.append(try await add(name, to: router))
            try await renumber(hosts[hosts.count - 1], inOfficeAs: hosts.count + 1)
        }
        return Office(router: router, hosts: hosts, address: address)
    }

    /// Gives a public host or a router an address that was never used, and returns that address.
    @discardableResult
    func renumber(_ host: Host) async throws -> String {
        addresses += 1
        try await host.address("203.0.113.\(addresses)/24")
        return "203.0.113.\(addresses)"
    }

    func renumber(_ host: Host, inOfficeAs number: Int) async throws {
        try await host.address("192.168.1.\(number)/24")
        try await host.ip("-n", host.network, "route", "replace", "default", "via", "192.168.1.1")
    }

    private func addBridge(to host: Host) async throws {
        try await host.ip("-n", host.network, "link", "add", "br0", "type", "bridge")
        try await host.ip("-n", host.network, "link", "set", "br0", "up")
    }

    private func add(_ name: String, to owner: Host) async throws -> Host {
        let host = try await Host(name, root)
        all.append(host)
        let port = "p\(all.count)"
        try await host.ip(
            "link", "add", "eth0", "netns", host.network, "type", "veth", "peer", "name", port, "netns",
            owner.network)
        try await owner.ip("-n", owner.network, "link", "set", port, "master", "br0", "up")
        try await host.ip("-n", host.network, "link", "set", "eth0", "up")
        return host
    }
}
