// Fresh hosts in one local network: their networks meet on a bridge, which has a namespace of its own.

import Foundation
import Glibc
import Testing

struct LocalNetwork {
    /// Host N has the address 10.79.0.N, counted from 1, and fd00:79::N.
    private(set) var hosts: [Host] = []
    private let bridge: Host

    /// None of them is in a trust domain.
    ///
    /// - Parameter starter: types the commands on all of them.
    static func with(
        _ names: String..., as starter: Starter = .root, body: ([Host]) async throws -> Void
    ) async throws {
        try await with(names, as: starter, body: body)
    }

    static func with(_ names: [String], as starter: Starter = .root, body: ([Host]) async throws -> Void)
        async throws
    {
        guard geteuid() == 0, let root = Person(uid: 0) else {
            try Skip.now("network namespaces that a bridge joins need root")
        }
        try Skip.unlessInstalled("ip", "curl", "python3")
        let person = try await Setting(.veth, starter).orSkip()
        let turn = try await Turn.take(hosts: names.count)
        var network = LocalNetwork(bridge: try await Host("bridge", root))
        try await turn.run {
            try await network.bridge.ip("-n", network.bridge.network, "link", "add", "br0", "type", "bridge")
            try await network.bridge.ip("-n", network.bridge.network, "link", "set", "br0", "up")
            for name in names { try await network.add(name, root, for: person) }
            try await body(network.hosts)
        } finally: {
            await network.end()
        }
    }

    private init(bridge: Host) { self.bridge = bridge }

    private mutating func add(_ name: String, _ root: Person, for person: Person) async throws {
        let host = try await Host(name, root).operated(by: person)
        hosts.append(host)
        let port = "p\(hosts.count)"
        try await host.ip(
            "link", "add", "eth0", "netns", host.network, "type", "veth", "peer", "name", port, "netns",
            bridge.network)
        try await bridge.ip("-n", bridge.network, "link", "set", port, "master", "br0", "up")
        try await host.address("10.79.0.\(hosts.count)/24", "fd00:79::\(hosts.count)/64")
        try await host.ip("-n", host.network, "link", "set", "eth0", "up")
        try await host.ip("-n", host.network, "route", "add", "default", "via", "10.79.0.254")
    }

    private func end() async {
        for host in hosts + [bridge] { await host.end() }
    }
}

extension Host {
    /// Replaces the host's addresses.
    func address(_ addresses: String...) async throws {
        try await ip("-n", network, "address", "flush", "dev", "eth0", "scope", "global")
        for address in addresses {
            let words = ["ip", "-n", network, "address", "add", address, "dev", "eth0"]
            try await succeed(words + (address.contains(":") ? ["nodad"] : []))
        }
    }

    /// Runs one of mesh's commands on this host, to its end.
    func mesh(_ words: String..., environment: [String: String] = [:]) async throws -> Outcome {
        try await start(["mesh"] + words, as: words[0], environment: environment).outcome()
    }

    /// Runs `mesh invite` on this host, and returns the join token.
    func invite(_ options: String...) async throws -> String {
        let outcome = try await start(["mesh", "invite"] + options, as: "invite").outcome()
        try #require(outcome.isSuccess, "\(outcome)")
        return try #require(outcome.line.split(separator: "\n").last.map(String.init))
    }

    var nodeLog: String { (try? String(contentsOfFile: mesh.state + "/node.log", encoding: .utf8)) ?? "" }
}
