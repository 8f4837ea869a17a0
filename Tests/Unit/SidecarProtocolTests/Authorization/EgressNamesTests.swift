import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Testing
import Workloads

/// The guarantees for a program that resolves a name once, or seldom.
@Suite struct EgressNamesTests {
    typealias Policy = EgressPolicyTests

    static let first = IPAddress(v4: 0x5DB8_D822)
    static let second = IPAddress(v4: 0x5DB8_D823)

    static func grants(_ effects: [SidecarCore.Effect]) -> [Endpoint: MonotonicTime] {
        var grants: [Endpoint: MonotonicTime] = [:]
        for case .allowEgress(let endpoint, let until?) in effects { grants[endpoint] = until }
        return grants
    }

    @Test("a name that was asked for once is looked up again and again, and stays allowed")
    func lasts() throws {
        var node = Policy.node([("example.org", 443)])
        _ = Policy.effects(
            &node, [Policy.query("example.org"), .lookedUp("example.org", .addresses([Self.first]))])
        var end = Policy.now.monotonic + Limits.egressAddressKept
        for minute in 1...180 as ClosedRange<UInt64> {
            let due = Policy.effects(&node, [.deadline], after: minute * 60)
            #expect(Policy.lookUps(due) == ["example.org"])
            #expect(Policy.now.monotonic + .seconds(minute * 60) < end, "allowed without a gap")
            let again = Policy.effects(
                &node, [.lookedUp("example.org", .addresses([Self.first]))], after: minute * 60)
            end = try #require(Self.grants(again)[Endpoint(Self.first, 443)])
            #expect(Policy.answers(again).isEmpty)
        }
    }

    @Test("an address that has left the answer is allowed for an hour more, and the new one at once")
    func moves() throws {
        var node = Policy.node([("example.org", 443)])
        _ = Policy.effects(
            &node, [Policy.query("example.org"), .lookedUp("example.org", .addresses([Self.first]))])
        let moved = Policy.effects(
            &node, [.deadline, .lookedUp("example.org", .addresses([Self.second]))], after: 60)
        #expect(Self.grants(moved).keys.sorted { "\($0)" < "\($1)" } == [Endpoint(Self.second, 443)])
    }

    @Test("while the resolver fails, addresses stay, and a question is told to come again")
    func failure() throws {
        var node = Policy.node([("example.org", 443)])
        _ = Policy.effects(
            &node, [Policy.query("example.org"), .lookedUp("example.org", .addresses([Self.first]))])
        let failed = Policy.effects(
            &node, [Policy.query("example.org"), .lookedUp("example.org", .failure)], after: 50)
        #expect(Policy.answers(failed) == [.serverFailure])
        #expect(
            Self.grants(failed)[Endpoint(Self.first, 443)]
                == Policy.now.monotonic + .seconds(50) + Limits.egressAddressKept)
        #expect(Policy.lookUps(Policy.effects(&node, [.deadline], after: 60)) == ["example.org"])
    }

    @Test("a name that doesn't exist is told so, for addresses of either family")
    func noSuchName() {
        var node = Policy.node([("example.org", 443)])
        let v6 = SidecarCore.Input.nameQuery(
            DNSQueryID(number: 2), NameServiceQuery(kind: .aaaa, name: "example.org"))
        let asked = Policy.effects(&node, [Policy.query("example.org"), v6])
        #expect(Policy.lookUps(asked) == ["example.org"], "one look-up serves both")
        #expect(
            Policy.answers(Policy.effects(&node, [.lookedUp("example.org", .noSuchName)]))
                == [.nameError, .nameError])
        let found = Policy.effects(
            &node, [Policy.query("example.org"), v6, .lookedUp("example.org", .addresses([Self.first]))])
        #expect(Policy.answers(found) == [.addresses([Self.first]), .noData])
    }

    @Test("a new port of a name that was asked for is open without another question")
    func newPort() {
        var node = Policy.node([("example.org", 443)])
        _ = Policy.effects(
            &node, [Policy.query("example.org"), .lookedUp("example.org", .addresses([Self.first]))])
        var changed = node.configuration
        changed.egress.append(.init(host: "example.org", port: 8443))
        #expect(Policy.lookUps(Policy.effects(&node, [.configuration(changed)])) == ["example.org"])
        let allowed = Policy.effects(&node, [.lookedUp("example.org", .addresses([Self.first]))])
        #expect(Set(Policy.allowed(allowed)) == [Endpoint(Self.first, 443), Endpoint(Self.first, 8443)])
    }

    @Test("where a name leads inward, the log says once which address to list")
    func inward() {
        var node = Policy.node([("db.corp.example", 5432)])
        func warnings(_ effects: [SidecarCore.Effect]) -> [String] {
            effects.compactMap { if case .log(.warning, let text) = $0 { text } else { nil } }
        }
        let answer = SidecarCore.Input.lookedUp("db.corp.example", .addresses([IPAddress(v4: 0x0A01_0203)]))
        let told = warnings(Policy.effects(&node, [Policy.query("db.corp.example"), answer]))
        #expect(told.count == 1 && told[0].contains("add \"10.1.2.3:5432\" to egress"))
        #expect(warnings(Policy.effects(&node, [answer], after: 60)).isEmpty)
    }

    @Test(
        "records of a listed name, and of services of its, are asked for at the host's name servers",
        arguments: [
            ("example.org", 15, true), ("example.org", 16, true), ("_mongodb._tcp.example.org", 33, true),
            ("other.org", 16, false), ("mail.example.org", 15, false), ("db.shop.org", 16, true),
            ("example.org", 252, nil), ("example.org", 255, nil),
        ] as [(String, UInt16, Bool?)])
    func records(name: String, type: UInt16, isRelayed: Bool?) {
        var node = Policy.node([("example.org", 443), ("_mongodb._tcp.db.shop.org", 27017)])
        let question = NameServiceQuery(kind: .other, name: name, type: type)
        let answers = Policy.answers(Policy.effects(&node, [.nameQuery(DNSQueryID(number: 1), question)]))
        let expected: NameServiceAnswer =
            switch isRelayed {
            case true?: .relay(name, type: type)
            case false?: .nameError
            case nil: .noData
            }
        #expect(answers == [expected])
    }
}
