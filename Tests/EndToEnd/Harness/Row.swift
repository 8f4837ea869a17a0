// Hosts in a row, as network namespaces that veths join.

import Foundation
import Glibc
import Testing

/// Hosts in a row, of one trust domain, apart from outsiders. Each reaches the next, and those behind it through it: host N has
/// 10.77.N.1 towards the next one, which has 10.77.N.2.
struct Row {
    private(set) var hosts: [Host] = []

    /// - Parameter outsiders: hosts with a trust domain of their own, which bears the same name.
    static func with(
        _ names: String..., outsiders: Set<String> = [], body: ([Host]) async throws -> Void
    ) async throws {
        guard geteuid() == 0, let root = Person(uid: 0) else {
            try Skip.now("network namespaces that a veth joins need root")
        }
        try Skip.unlessInstalled("ip", "curl", "python3", "sysctl")
        let turn = try await Turn.take(hosts: names.count)
        var row = Row()
        try await turn.run {
            for name in names { try await row.add(name, root) }
            try await row.join(outsiders)
            try await body(row.hosts)
        } finally: {
            await row.end()
        }
    }

    private mutating func add(_ name: String, _ root: Person) async throws {
        let host = try await Host(name, root)
        hosts.append(host)
        try await host.succeed(
            ["ip", "netns", "exec", host.network, "sysctl", "-q", "-w", "net.ipv4.ip_forward=1"])
        guard hosts.count > 1 else { return }
        try await link(hosts.count - 2, hosts[hosts.count - 2], host)
    }

    private func link(_ number: Int, _ left: Host, _ right: Host) async throws {
        let device = "m\(number)"
        try await left.ip(
            "link", "add", device, "netns", left.network, "type", "veth", "peer", "name", device, "netns",
            right.network)
        for (host, end) in [(left, 1), (right, 2)] {
            let address = "10.77.\(number).\(end)/24"
            try await host.ip("-n", host.network, "address", "add", address, "dev", device)
            try await host.ip("-n", host.network, "link", "set", device, "up")
        }
        try await right.ip("-n", right.network, "route", "add", "default", "via", "10.77.\(number).1")
        for (index, host) in hosts.dropLast(2).enumerated() {
            try await host.ip(
                "-n", host.network, "route", "add", "10.77.\(number).0/24", "via", "10.77.\(index).2")
        }
    }

    private func join(_ outsiders: Set<String>) async throws {
        let members = hosts.filter { !outsiders.contains($0.name) }
        try await join(members)
        for outsider in hosts where outsiders.contains(outsider.name) { try await join([outsider]) }
    }

    private func join(_ hosts: [Host]) async throws {
        let directory = hosts[0].mesh.directory + "/root"
        try await hosts[0].succeed(["mesh", "trust", "init", "hosts.test", "--root", directory])
        for host in hosts {
            let request = host.mesh.work + "/request"
            let grant = host.mesh.work + "/grant"
            try await host.succeed(["mesh", "trust", "request", "--host", host.name, "--out", request])
            try await hosts[0].succeed(
                ["mesh", "trust", "sign", request, "--root", directory, "--out", grant])
            try await host.succeed(["mesh", "trust", "install", grant])
        }
    }

    private func end() async {
        for host in hosts.reversed() { await host.end() }
    }
}
