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
    private var portRelay: WorkloadConfiguration {
        var portRelay = WorkloadConfiguration(workload: vault.portRelay)
        portRelay.isNamed = true
        portRelay.command = [
            "mesh-runner", "door", "10001=vault.shop.mesh:8080", "10002/udp=vault.shop.mesh:53",
        ]
        portRelay.calls = [.init(target: vault, port: 8080), .init(target: vault, port: 53)]
        portRelay.publish = [
            PortPublication(port: ServicePort(443, .tcp), target: 10001),
            PortPublication(port: ServicePort(53, .udp), target: 10002),
        ]
        return portRelay
    }

    private func end(
        _ configuration: WorkloadConfiguration, _ rules: [PolicyRule],
        _ unmatched: PolicyDocument.UnmatchedFlowAction
    ) -> AuthorizationPreview.SidecarInputs {
        let document = fixture.document(rules, unmatched: unmatched)
        let policy = CompiledPolicy(document, head: PolicyFixture.head)
        return AuthorizationPreview.SidecarInputs(
            configuration: configuration, standing: (now.wall + .seconds(600), policy.head), policy: policy)
    }

    @Test("a port relay's target round-trips through its text, and malformed text is rejected")
    func words() throws {
        for word in ["10001=vault.shop.mesh:8080", "10002/udp=vault.shop.mesh:53"] {
            #expect(PortForwardingTarget(word)?.commandArgument == word)
        }
        for word in ["", "10001", "10001=vault:8080", "0=a.b.mesh:1", "1=a.b.mesh:0", "1=a.b.example:2"] {
            #expect(PortForwardingTarget(word) == nil, "\(word)")
        }
        #expect(
            portRelay.targetWorkloadAndPort(ofPublishedPort: portRelay.publish[0])?.callee == vault
                && portRelay.targetWorkloadAndPort(ofPublishedPort: portRelay.publish[1])?.target == 53)
        var own = portRelay
        own.workload = vault
        #expect(own.targetWorkloadAndPort(ofPublishedPort: own.publish[0]) == nil)
        let long = try WorkloadName(namespace: "n", name: String(repeating: "a", count: 63))
        #expect(long.portRelay.name.hasPrefix("door-") && long.portRelay != vault.portRelay)
        #expect(vault.portRelay.description == "mesh/shop-vault")
    }

    @Test(
        "a denied request is denied on every port that leads to the same port of the program",
        arguments: [80, 81, 8080] as [UInt16])
    func requestAliases(denied: UInt16) throws {
        var own = WorkloadConfiguration(workload: vault)
        own.serves = [80, 81, 8080, 90].map { ServicePort($0, .tcp) }
        own.targets = [own.serves[0]: 8080, own.serves[1]: 8080]
        own.accepts = [.init(from: PolicyFixture.pattern("shop/web"), ports: [])]
        func allowed(by action: PolicyRule.Action, from caller: WorkloadName) throws -> [UInt16] {
            var rule = PolicyFixture.rule(action, ports: [denied])
            rule.requests = try RequestRule.parseList(["GET /a"])
            var document = fixture.document(unmatched: action == .deny ? .configs : .deny)
            document.allRules = [rule]
            var callee = end(own, [], .configs)
            callee.policy = CompiledPolicy(document, head: PolicyFixture.head)
            return own.serves.filter {
                AuthorizationPreview.allowedHTTPRequests(
                    calleeInputs: callee, from: PolicySubject(caller), port: $0, at: now
                )
                .authorizeRequest(
                    method: "GET", target: Array("/a".utf8)) == .allowed(rule: "any")
            }.map(\.port)
        }
        let peer = try WorkloadName(namespace: "shop", name: "web")
        for caller in [peer, .gateway, .outsideClients] {
            #expect(try allowed(by: .deny, from: caller) == [90])
        }
        #expect(try allowed(by: .allow, from: peer) == [denied])
    }

    private var gateway: WorkloadConfiguration {
        var gateway = portRelay.withoutRelayProgram
        gateway.workload = .gateway
        return gateway
    }

    @Test("a port relay's config runs without its program")
    func withoutRelay() {
        let direct = portRelay.withoutRelayProgram
        #expect(direct.isGateway && direct.contradictions().isEmpty)
        #expect(direct.publish.map(\.spelling) == ["443:shop/vault:8080", "53:shop/vault:53/udp"])
    }

    @Test(
        "a policy about the callee holds at its port relay and at a gateway, and one about the port relay, too",
        arguments: 0..<3)
    func entry(form: Int) {
        let portRelay = [portRelay, portRelay.withoutRelayProgram, gateway][form]
        func isAllowed(
            _ rules: PolicyRule..., unmatched: PolicyDocument.UnmatchedFlowAction = .configs, index: Int = 0
        ) -> Bool {
            AuthorizationPreview.outsideClientDecision(
                inputs: end(portRelay, rules, unmatched), publishEntryIndex: index, at: now
            )
            .isAllowed
        }
        #expect(isAllowed())
        #expect(!isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault")))
        #expect(
            !isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault", ports: [53]), index: 1))
        #expect(isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault", ports: [53])))
        #expect(!isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "mesh/shop-vault")))
        #expect(isAllowed(PolicyFixture.rule(.deny, from: "outside/*", to: "*/web")))
        // A single rule that allows it is enough, by whichever name.
        #expect(!isAllowed(unmatched: .deny))
        for name in ["shop/vault", "mesh/*"] {
            #expect(
                isAllowed(PolicyFixture.rule(.allow, from: "outside/*", to: name), unmatched: .deny),
                "\(name)")
        }
    }

    @Test(
        "a callee treats calls through its port relay as outside calls, and other calls as usual"
    )
    func callee() {
        var own = WorkloadConfiguration(workload: vault)
        own.isNamed = true
        own.serves = [ServicePort(8080, .tcp)]
        own.accepts = [.init(from: IdentityPattern(namespace: .any, name: .any), ports: [])]
        func isAllowed(
            _ caller: WorkloadConfiguration, _ rule: PolicyRule,
            _ unmatched: PolicyDocument.UnmatchedFlowAction
        ) -> [Bool] {
            let from = end(caller, [rule], unmatched)
            let to = end(own, [rule], unmatched)
            let port = ServicePort(8080, .tcp)
            return [
                AuthorizationPreview.callerSidecarDecision(
                    callerInputs: from, callee: PeerName(vault), calleeInputs: to, port: port, at: now
                )
                .isAllowed,
                AuthorizationPreview.calleeSidecarDecision(
                    calleeInputs: to, caller: PeerName(caller.workload), callerInputs: from, port: port,
                    at: now
                )
                .isAllowed,
            ]
        }
        let deny = PolicyFixture.rule(.deny, from: "outside/*", to: "*/vault")
        #expect(isAllowed(portRelay, deny, .configs) == [false, false])
        #expect(isAllowed(gateway, deny, .configs) == [false, false])
        let byPortRelay = PolicyFixture.rule(.allow, from: "mesh/shop-vault", to: "shop/vault")
        #expect(isAllowed(gateway, byPortRelay, .deny) == [true, true])
        var other = portRelay
        other.workload = try! WorkloadName(namespace: "mesh", name: "forward")
        #expect(isAllowed(other, deny, .configs) == [true, true])
        let allow = PolicyFixture.rule(.allow, from: "outside/*", to: "*/vault")
        #expect(isAllowed(portRelay, allow, .deny) == [true, true])
        #expect(isAllowed(other, allow, .deny) == [false, false])
    }
}
