import Primitives
import Testing

@testable import Identity
@testable import SidecarLogic
@testable import SidecarProtocol
@testable import Workloads

/// `public`, `lan`, networks and ranges of ports, as the core permits them.
@Suite struct EgressRangesTests {
    typealias Policy = EgressPolicyTests

    static let outside = IPAddress(v4: 0x5DB8_D822)
    static let inside = IPAddress(v4: 0x0A01_0203)

    static func node(_ lines: String...) throws -> SidecarCore {
        var node = Policy.node([])
        _ = Policy.effects(&node, [.configuration(try configuration(lines, node))])
        return node
    }

    static func configuration(_ lines: [String], _ node: SidecarCore) throws -> WorkloadConfiguration {
        var configuration = node.configuration
        configuration.egress = try lines.map { try .init(parsing: $0) }
        return configuration
    }

    /// The instructions to the user-space stack, in order.
    static func told(_ effects: [SidecarCore.Effect]) -> [String] {
        effects.compactMap {
            switch $0 {
            case .allowEgress(let endpoint, _): "allow \(endpoint)"
            case .revokeEgress(let endpoint): "revoke \(endpoint)"
            case .allowEgressRange(let range, _): "allow \(range)"
            case .revokeEgressRange(let range): "revoke \(range)"
            default: nil
            }
        }
    }

    @Test("under public every name is answered, without a permission of its own, and forgotten")
    func names() throws {
        var node = try Self.node("public:443")
        let answer = SidecarCore.Input.lookedUp("example.org", .addresses([Self.inside, Self.outside]))
        let effects = Policy.effects(&node, [Policy.query("example.org"), answer])
        #expect(Policy.lookUps(effects) == ["example.org"])
        #expect(Policy.answers(effects) == [.addresses([Self.outside])])
        #expect(Self.told(effects).isEmpty)
        #expect(Policy.lookUps(Policy.effects(&node, [.deadline], after: 60)).isEmpty)
    }

    @Test("a name leads to a private address where a network or lan holds that, and not by public")
    func inward() throws {
        for (lines, isOpen) in [
            (["public"], false), (["public", "lan"], true), (["public", "10.0.0.0/8"], true),
            (["public", "10.2.0.0/16"], false), (["example.org:443", "lan:443"], true),
            (["example.org:443", "lan:80"], false),
        ] {
            var node = Policy.node([])
            _ = Policy.effects(&node, [.configuration(try Self.configuration(lines, node))])
            let answer = SidecarCore.Input.lookedUp("example.org", .addresses([Self.inside, Self.outside]))
            let effects = Policy.effects(&node, [Policy.query("example.org"), answer])
            let open: [IPAddress] = isOpen ? [Self.inside, Self.outside] : [Self.outside]
            #expect(Policy.answers(effects) == [.addresses(open)], "\(lines)")
        }
    }

    @Test("names are asked for by public or their own line alone; lan and networks open no name")
    func closedNames() throws {
        var node = try Self.node("lan", "10.0.0.0/8", "0.0.0.0/0")
        #expect(Policy.answers(Policy.effects(&node, [Policy.query("example.org")])) == [.nameError])
        var open = try Self.node("public")
        let records = NameServiceQuery(kind: .other, name: "example.org", type: 15)
        #expect(
            Policy.answers(Policy.effects(&open, [.nameQuery(DNSQueryID(number: 1), records)]))
                == [.relay("example.org", type: 15)])
        #expect(Policy.answers(Policy.effects(&open, [Policy.query("web.mesh")])) == [.nameError])
    }

    @Test("a name without a port, or with a range, opens these of its addresses")
    func ports() throws {
        var node = try Self.node("example.org", "example.com:8000-8100")
        for (host, ports) in [("example.org", "1-65535"), ("example.com", "8000-8100")] {
            let effects = Policy.effects(&node, [.lookedUp(host, .addresses([Self.outside]))])
            #expect(Self.told(effects) == ["allow 93.184.216.34:\(ports)"])
        }
    }

    @Test("a reload permits first and then revokes, so that what both allow goes on")
    func reload() throws {
        var node = try Self.node("93.184.216.34:443", "lan")
        let wide = try Self.configuration(["public", "lan"], node)
        #expect(
            Self.told(Policy.effects(&node, [.configuration(wide)])).suffix(1)
                == ["revoke 93.184.216.34:443"])
        let narrow = try Self.configuration(["example.org:443"], node)
        let effects = Policy.effects(&node, [.configuration(narrow)])
        #expect(Self.told(effects) == ["revoke lan:1-65535", "revoke public:1-65535"])
        #expect(Policy.lookUps(effects) == ["example.org"], "the program may have its address already")
    }

    @Test(
        "an egress denial explains why the existing rules don't cover the address",
        arguments: [
            ("93.184.216.34", ["lan"], "no rule in egress"),
            ("10.1.2.3", ["public"], "no rule in egress: public leaves private addresses out"),
            ("93.184.216.34", ["public"], "no rule in egress: public leaves this host itself out"),
            ("10.1.2.3", ["lan"], "no rule in egress: lan has neither this host itself nor"),
        ])
    func refusals(address: String, lines: [String], says: String) throws {
        let policy = EgressPolicy(try Self.configuration(lines, Policy.node([])))
        let denial = policy.denialReason(for: Endpoint(try #require(IPAddress(parsing: address)), 443))
        #expect(denial.hasPrefix(says), "\(denial)")
    }
}
