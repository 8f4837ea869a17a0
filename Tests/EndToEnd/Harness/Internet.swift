// Fresh hosts on one "internet", 203.0.113.0/24: public ones, ones behind a firewall, and ones behind routers. All of them
// are network namespaces, and what keeps others out is nftables.

import Foundation
import Glibc
import Testing

/// How a host is connected.
enum Access: String, CaseIterable {
    case isPublic
    /// The host has a public address, but accepts no incoming connections.
    case firewall
    /// A router translates its address, and lets nobody in.
    case keepsPorts
    case changesPorts

    static func named(_ name: String) -> Access {
        allCases.first { name.hasPrefix($0.rawValue) } ?? .isPublic
    }
}

struct Internet {
    /// The first one is public, and has invited the others.
    private(set) var hosts: [Host] = []
    private var routers: [Host] = []
    private let bridge: Host
    private var addresses = 0

    /// - Parameter names: of all hosts but the first; each begins with its access.
    static func with(_ names: String..., body: (inout Internet) async throws -> Void) async throws {
        guard geteuid() == 0, let root = Person(uid: 0) else {
            try Skip.now("network namespaces that a bridge joins need root")
        }
        try Skip.unlessInstalled("ip", "nft", "curl", "python3", "sysctl")
        let turn = try await Turn.take(hosts: names.count + 1)
        var internet = Internet(bridge: try await Host("bridge", root))
        try await turn.run {
            try await internet.build(names, root)
            try await body(&internet)
        } finally: {
            await internet.end()
        }
    }

    private init(bridge: Host) { self.bridge = bridge }

    private mutating func build(_ names: [String], _ root: Person) async throws {
        try await bridge.ip("-n", bridge.network, "link", "add", "br0", "type", "bridge")
        try await bridge.ip("-n", bridge.network, "link", "set", "br0", "up")
        for name in ["root"] + names {
            let host = try await Host(name, root)
            hosts.append(host)
            switch Access.named(name) {
            case .isPublic: try await connect(host)
            case .firewall:
                try await connect(host)
                try await host.filter(
                    "chain in { type filter hook input priority 0; iifname eth0 ct state new drop; }")
            case .keepsPorts, .changesPorts:
                let router = try await Host("\(name)-router", root)
                routers.append(router)
                try await route(host, by: router)
            }
        }
        let code = try await hosts[0].invite("--may-run", "*", "--hosts", "9")
        for host in hosts.dropFirst() {
            let joined = try await host.mesh("join", "--host", host.name.lowercased(), code)
            try #require(joined.isSuccess, "\(joined)")
        }
    }

    private mutating func connect(_ host: Host) async throws {
        addresses += 1
        let port = "p\(addresses)"
        try await host.ip(
            "link", "add", "eth0", "netns", host.network, "type", "veth", "peer", "name", port, "netns",
            bridge.network)
        try await bridge.ip("-n", bridge.network, "link", "set", port, "master", "br0", "up")
        try await host.address("203.0.113.\(addresses)/24")
        try await host.ip("-n", host.network, "link", "set", "eth0", "up")
    }

    /// Every such network has the same addresses, as at home.
    private mutating func route(_ host: Host, by router: Host) async throws {
        try await connect(router)
        try await router.ip(
            "link", "add", "eth0", "netns", host.network, "type", "veth", "peer", "name", "lan", "netns",
            router.network)
        try await router.ip("-n", router.network, "address", "add", "192.168.1.1/24", "dev", "lan")
        try await router.ip("-n", router.network, "link", "set", "lan", "up")
        try await host.address("192.168.1.2/24")
        try await host.ip("-n", host.network, "link", "set", "eth0", "up")
        try await host.ip("-n", host.network, "route", "add", "default", "via", "192.168.1.1")
        try await router.succeed(
            ["ip", "netns", "exec", router.network, "sysctl", "-q", "-w", "net.ipv4.ip_forward=1"])
        let random = Access.named(host.name) == .changesPorts ? "fully-random" : ""
        try await router.filter(
            """
            chain out { type nat hook postrouting priority 100; oifname eth0 masquerade \(random); }
            chain in { type filter hook input priority 0; iifname eth0 ct state new drop; }
            chain through { type filter hook forward priority 0; iifname eth0 ct state new drop; }
            """)
    }

    /// Nodes of the DHT by libtorrent, in a network namespace of their own; the first is 203.0.113.100:6881.
    mutating func outsiders(_ count: Int) async throws -> Running {
        let host = try await Host("strangers", hosts[0].mesh.person)
        routers.append(host)
        try await connect(host)
        for number in 100..<100 + count {
            try await host.ip("-n", host.network, "address", "add", "203.0.113.\(number)/24", "dev", "eth0")
        }
        let script = URL(filePath: #filePath)
            .appending(path: "../../../Conformance/RendezvousProbe/strangers.py").standardized.path
        let running = try host.start(
            ["env", "FIRST=100", "/usr/bin/python3", script, "\(count)"], as: "strangers")
        try await running.says("nodes")
        return running
    }

    /// Replaces a host's router with one that knows of no connection.
    mutating func replaceRouter(of host: Host) async throws {
        guard let index = routers.firstIndex(where: { $0.name == "\(host.name)-router" }) else { return }
        let old = routers.remove(at: index)
        let root = host.mesh.person
        await old.end()
        let router = try await Host("\(host.name)-router", root)
        routers.append(router)
        try await route(host, by: router)
    }

    private func end() async {
        for host in hosts + routers + [bridge] { await host.end() }
    }
}

extension Host {
    func filter(_ rules: String) async throws {
        let file = try mesh.write("table ip mesh {\n\(rules)\n}\n", to: "rules-\(name)")
        try await succeed(["ip", "netns", "exec", network, "nft", "-f", file])
    }
}
