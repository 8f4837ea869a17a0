// A workload's use of its host's network: a free range, the settings, the resolver's address, mDNS and SSDP.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct AddressTests {
    private func launch(_ host: Host, _ name: String, _ options: [String], _ command: String...) throws
        -> Running
    {
        try host.start(
            ["env", "-u", "MESH_ADDRESSES", "mesh-launch", "--name", name] + options + ["--"] + command,
            as: name)
    }

    private func address(_ host: Host, _ name: String, _ options: String...) async throws -> String {
        try await launch(host, name, options, "getent", "ahostsv4", name + ".mesh").outcome().line
    }

    @Test("new workloads get a free private range, and those of an earlier release keep theirs")
    func ranges() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            #expect(try await address(a, "first").hasPrefix("10.198."))
            // An earlier release has left records, and no range.
            try a.mesh.write("", to: a.mesh.state + "/records/default/old/kept")
            let old = try launch(
                a, "old", ["--serve", "8000", "--accept", "first"], "python3", "-m", "http.server")
            try await old.listens(on: 8000)
            let told = String(try await address(a, "old", "--join").prefix { $0 != " " })
            #expect(told.hasPrefix("198.18."))
            // A workload may tell others the address by which it knows itself.
            let script = "until curl -s -o /dev/null http://\(told):8000/; do sleep 0.1; done"
            #expect(try await launch(a, "first", ["--call", "old"], "sh", "-c", script).outcome().isSuccess)
            try await old.says("198.18.")
            try await old.end()
            #expect(try await address(a, "old", "--addresses", "private").hasPrefix("10.198."))

            try await a.ip("-n", a.network, "route", "add", "10.199.7.0/24", "via", "10.79.0.254")
            #expect(try await address(a, "first").hasPrefix("10.198."))
            #expect(try await address(a, "second").hasPrefix("10.196."))
            #expect(try await address(a, "third", "--egress", "10.0.0.0/8").hasPrefix("172.30."))

            let applied = try a.config("applied", "command: [sleep, \"600\"]")
            #expect(try await a.mesh("apply", applied, environment: OwnNetworkTests.unpinned).isSuccess)
            #expect(
                try await a.type("exec", "applied", "getent", "ahostsv4", "applied.mesh").hasPrefix("10.196.")
            )
            try await a.type("rm", "applied")
        }
    }

    @Test(
        "a workload inherits the host's network sysctls, and DNS answers at the host resolver's address",
        arguments: Datapath.allCases)
    func settings(_ datapath: Datapath) async throws {
        try await LocalNetwork.with("a") { hosts in
            try Skip.unlessInstalled("dig")
            let a = hosts[0]
            let resolver = try a.mesh.write(
                "nameserver 127.0.0.53\nnameserver 127.0.0.1\n", to: "resolv.conf")
            let inside = """
                cd /proc/sys/net; cat core/somaxconn ipv4/tcp_keepalive_time ipv4/ip_local_port_range ipv4/tcp_tw_reuse
                cat ipv4/tcp_congestion_control
                ip -4 -o addr show scope global | cut -d' ' -f2; ip route show default | cut -d' ' -f5
                for way in @127.0.0.53 '@127.0.0.1 +tcp' +tcp; do dig +short $way web.mesh | cut -d. -f1,2; done
                """
            let script = """
                sysctl -qw net.core.somaxconn=16000 net.ipv4.tcp_keepalive_time=60 'net.ipv4.ip_local_port_range=10000 65000'
                mount --bind \(resolver) /etc/resolv.conf
                env -u MESH_ADDRESSES mesh-launch --name web --datapath \(datapath.rawValue) -- sh -c "$0"
                """
            let seen = try await a.start(["sh", "-c", script, inside], as: "web").outcome()
            #expect(
                seen.output == "16000\n60\n10000\t65000\n1\nreno\neth0\neth0\n10.198\n10.198\n10.198\n",
                "\(seen)")
        }
    }

    /// Answers searches of both protocols, and searches until it has the other's answers.
    private static let device = """
        import select, socket, sys
        name, own = sys.argv[1].encode(), socket.gethostbyname(sys.argv[2])
        mdns, ssdp = ("224.0.0.251", 5353), ("239.255.255.250", 1900)
        def member(group):
            made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); made.bind(("0.0.0.0", group[1]))
            made.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group[0]) + socket.inet_aton(own))
            return made
        names, services, searcher = member(mdns), member(ssdp), socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        found = {}
        while True:
            ready = select.select([names, services, searcher], [], [], 0.2)[0]
            if not ready and len(found) < 2:
                names.sendto(b"?" + name, mdns); searcher.sendto(b"M-SEARCH " + name, ssdp)
            for source in ready:
                data, sender = source.recvfrom(999)
                if name in data: continue
                if data.startswith(b"?"): names.sendto(name + bytes([0, 1, 128, 1, 0, 0, 0, 9, 0, 4]) + socket.inet_aton(own), mdns)
                elif source is services: services.sendto(name + f" http://{own}:80/".encode(), sender)
                elif source not in found:
                    found[source] = socket.inet_ntoa(data[-4:]) if source is names else data.split()[1].decode()
                    if len(found) == 2: print("found", found[names], found[searcher], flush=True)
        """

    @Test(
        "with lan: discover a program finds the devices of the local network, and they find it",
        arguments: Datapath.allCases)
    func discovers(_ datapath: Datapath) async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let script = try a.mesh.write(Self.device, to: "device.py")
            let lamp = try b.start(b.mesh.python("device", Self.device, "lamp", "10.79.0.2"), as: "lamp")
            let options = ["--datapath", datapath.rawValue]
            let closed = try launch(a, "closed", options, "python3", script, "closed", "closed.mesh")
            try await eventually("the refusal") { a.mesh.sidecarLogs.contains("add --lan discover") }
            #expect(lamp.output.isEmpty)
            let hub = try launch(
                a, "hub", options + ["--lan", "discover"], "python3", script, "hub", "hub.mesh")
            try await hub.says("found 10.79.0.2 http://10.79.0.2:80/")
            try await lamp.says("found 10.79.0.1 http://10.79.0.1:80/")
            #expect(closed.output.isEmpty)
        }
    }
}
