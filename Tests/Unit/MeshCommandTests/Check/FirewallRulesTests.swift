import HostSupport
import Identity
import Inspection
import SeededInput
import Testing
import Workloads

/// Tests/EndToEnd/HostChanges/firewall compares such verdicts with the kernel's.
@Suite struct FirewallRulesTests {
    private static let iptables = """
        *filter
        :INPUT DROP [0:0]
        :user - [0:0]
        -A INPUT -i lo -j ACCEPT
        -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        -A INPUT -p udp -m udp --sport 67 -j ACCEPT
        -A INPUT -j user
        -A user -p tcp -m multiport --dports 22,9000:9100 -m comment --comment "a \\" -j DROP" -j ACCEPT
        -A user -s 192.168.0.0/16 -p tcp -m tcp --dport 5432 -j ACCEPT
        -A user -p tcp -m tcp --dport 81 -j NFQUEUE
        COMMIT
        """
    private static let nftables = """
        {"nftables":[{"chain":{"family":"inet","table":"t","name":"in","hook":"input","policy":"accept"}},
        {"set":{"family":"inet","table":"t","name":"open","elem":[22,{"range":[9000,9100]}]}},
        {"rule":{"family":"inet","table":"t","chain":"in","expr":[{"match":{"op":"==",
        "left":{"payload":{"protocol":"tcp","field":"dport"}},"right":"@open"}},{"counter":{}},{"accept":null}]}},
        {"rule":{"family":"inet","table":"t","chain":"in","expr":[{"vmap":{"key":{"ct":{"key":"state"}},
        "data":{"set":[["established",{"accept":null}],["new",{"drop":null}]]}}}]}}]}
        """

    private static func packet(_ port: UInt16, _ kind: FlowProtocol = .tcp) -> InboundConnectionPacket {
        InboundConnectionPacket(port: ServicePort(port, kind), device: "eth0")
    }

    @Test("a port is closed only if it is closed for every client, whatever unknown rules do")
    func verdicts() throws {
        func isClosed(_ packet: InboundConnectionPacket) -> Bool {
            !FirewallRules(iptables: Self.iptables, for: packet).droppingChains.isEmpty
        }
        #expect([22, 81, 5_432, 8_080, 9_100, 9_101].filter { isClosed(Self.packet($0)) } == [8_080, 9_101])
        #expect(isClosed(Self.packet(22, .udp)))
        let ruleset = try #require(JSON(parsing: Array(Self.nftables.utf8)))
        #expect(FirewallRules(nftables: ruleset, for: Self.packet(9_050)).droppingChains.isEmpty)
        #expect(FirewallRules(nftables: ruleset, for: Self.packet(22, .udp)).droppingChains == ["inet t in"])
    }

    @Test("no damaged list of rules ends the process")
    func mutations() throws {
        let property: Mutations.Property = (
            "firewall",
            { bytes in
                let text = String(decoding: bytes, as: UTF8.self)
                let chains = FirewallRules(iptables: text, for: Self.packet(80)).droppingChains
                precondition(chains.allSatisfy { $0 == "INPUT" })
                _ =
                    FirewallRules(nftables: JSON(parsing: bytes) ?? .null, for: Self.packet(80))
                    .droppingChains
            }
        )
        try Mutations.check(
            "firewall", of: [property], from: [Self.iptables, Self.nftables].map { Array($0.utf8) })
    }
}
