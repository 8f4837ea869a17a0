import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Testing
import Workloads

/// Tests which parts of the host's DNS answers a workload sees.
@Suite struct EgressAnswersTests {
    typealias Policy = EgressPolicyTests

    private static let outside = IPAddress(v4: 0x5DB8_D822)
    static let everywhere: Set<AddressScope> = [.host, .link, .elsewhere]

    private func makeCore(_ lines: [String]) throws -> SidecarCore {
        var core: SidecarCore = Policy.node([])
        let configuration: WorkloadConfiguration = try EgressRangesTests.configuration(lines, core)
        _ = Policy.effects(&core, [.configuration(configuration)])
        return core
    }

    private func resolve(_ result: DNSLookupResult, in core: inout SidecarCore) -> [SidecarCore.Effect] {
        Policy.effects(&core, [Policy.query("example.org"), .lookedUp("example.org", result)])
    }

    private func reverse(
        _ text: String, in core: inout SidecarCore, kind: NameServiceQuery.Kind = .ptr, type: UInt16 = 12,
        after seconds: UInt64 = 0
    ) throws -> NameServiceAnswer? {
        let address: IPAddress = try #require(IPAddress(literal: text))
        let labels: [String] =
            address.isIPv4 ? address.bytes.map { String($0) } : address.bytes.hex.map { String($0) }
        let name: String =
            labels.reversed().joined(separator: ".") + (address.isIPv4 ? ".in-addr.arpa" : ".ip6.arpa")
        let question = NameServiceQuery(kind: kind, name: name, type: type)
        return Policy.answers(
            Policy.effects(&core, [.nameQuery(DNSQueryID(number: 1), question)], after: seconds)
        ).first
    }

    private func scopes(of answer: NameServiceAnswer?) -> Set<AddressScope> {
        guard case .reverse(_, _, _, let scopes)? = answer else {
            #expect(answer == .nameError)
            return []
        }
        return scopes
    }

    @Test(
        "a loopback or private answer reaches the program, and allows nothing",
        arguments: ["127.0.0.2", "0.0.0.0", "10.1.2.3", "169.254.169.254", "224.0.0.1"],
        ["public", "example.org:443"])
    func closedAddress(text: String, line: String) throws {
        var core: SidecarCore = try makeCore([line])
        let address: IPAddress = try #require(IPAddress(parsing: text))
        let effects: [SidecarCore.Effect] = resolve(.addresses([address]), in: &core)
        #expect(Policy.answers(effects) == [.addresses([address])])
        #expect(EgressRangesTests.told(effects).isEmpty)
    }

    @Test(
        "an outside name never resolves to an address of the mesh",
        arguments: ["10.198.0.63", "10.199.1.2", "198.18.0.63", "198.19.255.1"])
    func meshAddress(text: String) throws {
        var core: SidecarCore = try makeCore(["public", "lan"])
        core.ranges = InstanceAddressRanges(.usual)
        let address: IPAddress = try #require(IPAddress(parsing: text))
        #expect(Policy.answers(resolve(.addresses([address]), in: &core)) == [.noData])
        #expect(try reverse(text, in: &core) == .nameError)
    }

    @Test("an answer of closed addresses has the same limit as any other", arguments: [0, 1])
    func addressLimit(excess: Int) throws {
        var core: SidecarCore = try makeCore(["public"])
        let all: [IPAddress] = (0..<Limits.egressAddressesMaximum + excess).map {
            IPAddress(v4: 0x7F00_0002 + UInt32($0))
        }
        #expect(Policy.answers(resolve(.addresses(all), in: &core)) == [.addresses(all.dropLast(excess))])
    }

    @Test("a name that a reload removes during its lookup gets no address")
    func removedName() throws {
        var core: SidecarCore = try makeCore(["example.org:443"])
        let closed: WorkloadConfiguration = try EgressRangesTests.configuration([], core)
        let effects: [SidecarCore.Effect] = Policy.effects(
            &core,
            [
                Policy.query("example.org"), .configuration(closed),
                .lookedUp("example.org", .addresses([Self.outside])),
            ])
        #expect(Policy.answers(effects) == [.noData])
    }

    @Test(
        "a chain of CNAME records is shown if all its names resolve outside the mesh",
        arguments: [
            (["public"], ["a.example", "b.example"], true), (["example.org"], ["a.example"], false),
            (["example.org", "a.example"], ["a.example"], true), (["public"], ["state.mesh"], false),
            (["public"], ["db"], false), (["public"], ["a b.example"], false),
        ] as [([String], [String], Bool)])
    func aliases(lines: [String], aliases: [String], isShown: Bool) throws {
        var core: SidecarCore = try makeCore(lines)
        let expected: NameServiceAnswer =
            isShown ? .aliased(aliases, [Self.outside]) : .addresses([Self.outside])
        #expect(
            Policy.answers(resolve(.addresses([Self.outside], aliases: aliases), in: &core)) == [expected])
    }

    @Test("a chain beyond the limit is omitted", arguments: [0, 1])
    func aliasLimit(excess: Int) throws {
        let chain: [String] = (0..<Limits.dnsAliasesMaximum + excess).map { "n\($0).example" }
        try aliases(lines: ["public"], aliases: chain, isShown: excess == 0)
    }

    @Test("the chain starts after the name that was asked for")
    func chain() {
        #expect(
            DNSLookupResult.cnameChain(of: "a.test.", in: ["A.test", "b.test", "C.test"]) == [
                "b.test", "c.test",
            ])
        #expect(DNSLookupResult.cnameChain(of: "a.test", in: ["other.test", "a.test"]).isEmpty)
        #expect(DNSLookupResult.cnameChain(of: "db", in: ["db.corp.test"]) == ["db.corp.test"])
    }

    @Test("the host's search list completes only listed and short names")
    func searchList() throws {
        let core: SidecarCore = try makeCore(["public", "db.internal:5432"])
        #expect(core.usesSearchList(for: "db.internal") && core.usesSearchList(for: "db"))
        #expect(!core.usesSearchList(for: "2.0.0.127.list.example"))
    }

    @Test(
        "a reverse lookup needs a line that covers the address",
        arguments: [
            ([], "93.184.216.34", []), (["example.org:443"], "93.184.216.34", []),
            (["lan"], "93.184.216.34", []),
            (["public:25"], "93.184.216.34", everywhere), (["93.184.216.34:25"], "93.184.216.34", everywhere),
            (["93.184.216.34:25"], "93.184.216.35", []), (["public"], "10.1.2.3", []),
            (["lan"], "10.1.2.3", [.link]),
            (["10.0.0.0/8"], "10.1.2.3", [.link, .elsewhere]), (["10.2.0.0/16"], "10.1.2.3", []),
            (["public", "lan"], "10.1.2.3", everywhere), (["public"], "2001:db8::7", everywhere),
            (["public"], "fd00::7", []), (["public", "lan"], "fd00::7", everywhere),
            (["lan", "0.0.0.0/0", "[2001:db8::7]:80"], "2001:db8::7", []),
        ] as [([String], String, Set<AddressScope>)])
    func reverseLookup(lines: [String], address: String, expected: Set<AddressScope>) throws {
        var core: SidecarCore = try makeCore(lines)
        let answer: NameServiceAnswer? = try reverse(address, in: &core)
        #expect(scopes(of: answer) == expected)
    }

    @Test("the address of a listed name has a reverse name for as long as the address is allowed")
    func reverseOfListedName() throws {
        var core: SidecarCore = try makeCore(["example.org:443"])
        _ = resolve(.addresses([Self.outside]), in: &core)
        let early: NameServiceAnswer? = try reverse("93.184.216.34", in: &core)
        #expect(scopes(of: early) == Self.everywhere)
        #expect(try reverse("93.184.216.34", in: &core, after: 3_600) == .nameError)
    }

    @Test("a reverse name has other records, but no addresses and no zone transfer")
    func reverseTypes() throws {
        var core: SidecarCore = try makeCore(["public"])
        let text: NameServiceAnswer? = try reverse("93.184.216.34", in: &core, kind: .other, type: 16)
        #expect(
            text
                == .reverse(
                    Self.outside, name: "34.216.184.93.in-addr.arpa", type: 16, scopes: Self.everywhere))
        #expect(try reverse("93.184.216.34", in: &core, kind: .a, type: 1) == .noData)
        #expect(try reverse("93.184.216.34", in: &core, kind: .other, type: 252) == .noData)
    }
}
