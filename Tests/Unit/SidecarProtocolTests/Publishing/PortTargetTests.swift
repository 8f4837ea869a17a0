import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@Suite struct PortTargetTests {
    let fixture: PolicyFixture
    let now = Now(monotonic: MonotonicTime(nanoseconds: 1_000_000_000), wall: TrustFixture.now)

    init() throws { fixture = try PolicyFixture() }

    private let vault = try! WorkloadName(namespace: "shop", name: "vault")

    /// As files of earlier releases have it, too.
    private var door: WorkloadConfiguration {
        var door = WorkloadConfiguration(workload: vault.door)
        door.isNamed = true
        door.command = ["mesh-runner", "door", "10001=vault.shop.mesh:8080", "10002/udp=vault.shop.mesh:53"]
        door.calls = [.init(target: vault, port: 8080), .init(target: vault, port: 53)]
        door.publish = [
            Publication(port: ServicePort(443, .tcp), target: 10001),
            Publication(port: ServicePort(53, .udp), target: 10002),
        ]
        return door
    }

    private func end(
        _ configuration: WorkloadConfiguration, _ rules: [PolicyRule], _ unmatched: PolicyDocument.Unmatched
    ) -> Rehearsal.End {
        let document = fixture.document(rules, unmatched: unmatched)
        let policy = CompiledPolicy(document, head: PolicyFixture.head)
        return Rehearsal.End(
            configuration: configuration, standing: (now.wall + .seconds(600), policy.head), policy: policy)
    }

    @Test("a word of the door's command is read as it is written, and anything else is none")
    func words() throws {
        for word in ["10001=vault.shop.mesh:8080", "10002/udp=vault.shop.mesh:53"] {
            #expect(PortTarget(word)?.word == word)
        }
        for word in ["", "10001", "10001=vault:8080", "0=a.b.mesh:1", "1=a.b.mesh:0", "1=a.b.example:2"] {
            #expect(PortTarget(word) == nil, "\(word)")
        }
        #expect(door.way(of: door.publish[0])?.callee == vault && door.way(of: door.publish[1])?.target == 53)
        var own = door
        own.workload = vault
        #expect(own.way(of: own.publish[0]) == nil)
        let long = try WorkloadName(namespace: "n", name: String(repeating: "a", count: 63))
        #expect(long.door.name.hasPrefix("door-") && long.door != vault.door)
        #expect(vault.door.description == "mesh/shop-vault")
    }

    private var gateway: WorkloadConfiguration {
        var gateway = door.withoutRelay
        gateway.workload = .gateway
        return gateway
    }

    @Test("a door's config runs without its program")
    func withoutRelay() {
        let direct = door.withoutRelay
        #expect(direct.isGateway && direct.contradictions().isEmpty)
        #expect(direct.publish.map(\.spelling) == ["443:shop/vault:8080", "53:shop/vault:53/udp"])
    }

    @Test(
        "a policy about the callee holds at its door and at a gateway, and one about the door, too",
        arguments: 0..<3)
    func entry(form: Int) {
        let door = [door, door.withoutRelay, gateway][form]
        func isAllowed(
            _ rules: PolicyRule..., unmatched: PolicyDocument.Unmatched = .configs, index: Int = 0
        ) -> Bool {
            Rehearsal.entry(end(door, rules, unmatched), by: index, at: now).isAllowed
        }
        #expect(isAllowed())
        #expect(!isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault")))
        #expect(
            !isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault", ports: [53]), index: 1))
        #expect(isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault", ports: [53])))
        #expect(!isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "mesh/shop-vault")))
        #expect(isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/web")))
        // One rule that allows it is enough, by whichever name.
        #expect(!isAllowed(unmatched: .deny))
        for name in ["shop/vault", "mesh/*"] {
            #expect(
                isAllowed(PolicyFixture.rule(.allow, from: "outside/*", to: name), unmatched: .deny),
                "\(name)")
        }
    }

    @Test(
        "the callee takes what its door passes on for a call from outside, and other calls for what they are")
    func callee() {
        var own = WorkloadConfiguration(workload: vault)
        own.isNamed = true
        own.serves = [ServicePort(8080, .tcp)]
        own.accepts = [.init(from: IdentityPattern(namespace: .any, name: .any), ports: [])]
        func isAllowed(
            _ caller: WorkloadConfiguration, _ rule: PolicyRule, _ unmatched: PolicyDocument.Unmatched
        ) -> [Bool] {
            let (from, to) = (end(caller, [rule], unmatched), end(own, [rule], unmatched))
            let port = ServicePort(8080, .tcp)
            return [
                Rehearsal.caller(from, calls: vault, knownAs: to, port: port, at: now).isAllowed,
                Rehearsal.callee(to, isCalledBy: caller.workload, knownAs: from, port: port, at: now)
                    .isAllowed,
            ]
        }
        let deny = PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault")
        #expect(isAllowed(door, deny, .configs) == [false, false])
        #expect(isAllowed(gateway, deny, .configs) == [false, false])
        let byDoor = PolicyFixture.rule(.allow, from: "mesh/shop-vault", to: "shop/vault")
        #expect(isAllowed(gateway, byDoor, .deny) == [true, true])
        var other = door
        other.workload = try! WorkloadName(namespace: "mesh", name: "forward")
        #expect(isAllowed(other, deny, .configs) == [true, true])
        let allow = PolicyFixture.rule(.allow, from: "outside/*", to: "*/vault")
        #expect(isAllowed(door, allow, .deny) == [true, true])
        #expect(isAllowed(other, allow, .deny) == [false, false])
    }
}
