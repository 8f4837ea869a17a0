import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@Suite("Request rules in the policy")
struct RequestPolicyTests {
    private let time = WallAndSteadyTime(TrustFixture.now)

    private func rule(_ action: PolicyRule.Action, _ request: String, from: String = "*/*") throws
        -> PolicyRule
    {
        var rule = PolicyFixture.rule(action, from: from)
        rule.requests = try RequestRule.parseList([request])
        return rule
    }

    private func policy(
        _ rules: [PolicyRule], _ mode: PolicyDocument.EnforcementMode = .enforce,
        unmatched: PolicyDocument.UnmatchedFlowAction = .deny
    ) throws -> CompiledPolicy {
        var document = try PolicyFixture().document(mode: mode, unmatched: unmatched)
        document.allRules = rules
        return CompiledPolicy(document, head: PolicyFixture.head)
    }

    private func flow(from caller: PolicySubject = PolicyFixture.subject("web"), isInspected: Bool? = true)
        -> PolicyQuery
    {
        .forInMeshFlow(
            from: caller, to: PolicyFixture.subject("api"), port: ServicePort(80, .tcp),
            isInspected: isInspected)
    }

    private func decide(_ policy: CompiledPolicy, _ path: String, _ question: PolicyQuery? = nil)
        -> RequestDecision
    {
        let restrictions = [policy.httpRequestRestriction(for: question ?? flow(), at: time)].compactMap {
            $0
        }
        return HTTPRequestPermissions(caller: "a/b", rules: nil, restrictions: restrictions).authorizeRequest(
            method: "GET", target: Array(path.utf8))
    }

    @Test("a port whose requests can't be seen is closed by a deny, and not opened by an allow")
    func otherPorts() throws {
        for policy in try [
            policy([rule(.allow, "GET /*")]), policy([rule(.deny, "GET /a")], unmatched: .configs),
        ] {
            #expect(
                [true, nil, false].map { policy.verdict(flow(isInspected: $0), at: time).isAllowed } == [
                    true, true, false,
                ])
        }
    }

    @Test("a deny wins, and an allow restricts a flow unless another rule allows all of it")
    func precedence() throws {
        let rules = try [rule(.allow, "GET /a/*"), rule(.deny, "* /a/b")]
        let (narrow, wide) = try (policy(rules), policy(rules + [PolicyFixture.rule(.allow)]))
        let denial = RequestRefusalReason.policy("policy 3 requests deny[1] \"r\"")
        #expect(
            decide(narrow, "/a/c") == .allowed(rule: "any") && decide(wide, "/c") == .allowed(rule: "any"))
        #expect(decide(narrow, "/c") == .refused(.policy("policy 3 no rule allows this request")))
        #expect(
            decide(wide, "/A/b/") == .refused(denial) && decide(wide, "/c/../a/b") == .refused(.ambiguousPath)
        )
        #expect(try decide(policy(rules, .audit), "/a/b") == .allowed(rule: "any", objection: denial))
    }

    @Test(
        "a deny for outside clients holds on every way in, and only during its window",
        arguments: [WorkloadName.outsideClients, .gateway, .sites])
    func outsideClients(opener: WorkloadName) throws {
        var deny = try rule(.deny, "GET /*", from: "outside/*")
        let question = flow(from: PolicySubject(opener))
        #expect(try decide(policy([deny], unmatched: .configs), "/", question) != .allowed(rule: "any"))
        deny.window.notBefore = TrustFixture.now + .seconds(1)
        let later = try policy([deny], unmatched: .configs)
        #expect(
            decide(later, "/", question) == .allowed(rule: "any")
                && later.nextTimeBoundary(after: TrustFixture.now) == deny.window.notBefore)
    }
}
