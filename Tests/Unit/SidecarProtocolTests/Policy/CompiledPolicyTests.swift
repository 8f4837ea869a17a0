import Identity
import Primitives
import SeededInput
import SidecarProtocol
import Testing
import Workloads

@Suite struct CompiledPolicyTests {
    let fixture: PolicyFixture
    let now = WallAndSteadyTime(TrustFixture.now)

    init() throws { fixture = try PolicyFixture() }

    func compile(_ document: PolicyDocument) -> CompiledPolicy {
        CompiledPolicy(document, head: .initial(of: document.trustDomain))
    }

    func verdict(
        _ rules: [PolicyRule], _ question: PolicyQuery,
        unmatched: PolicyDocument.UnmatchedFlowAction = .configs
    ) -> String {
        let verdict = compile(fixture.document(rules, unmatched: unmatched)).verdict(question, at: now)
        return "\(verdict.isAllowed) \(verdict.rule ?? "-")"
    }

    @Test("deny wins, and decisions name their rule")
    func denyWins() {
        let rules = [
            PolicyFixture.rule(.allow, "all"), PolicyFixture.rule(.deny, "no-db", to: "db", ports: [5432]),
        ]
        let question = PolicyFixture.question("web", "db", 5432)
        #expect(verdict(rules, question) == #"false policy 0 deny[1] "no-db""#)
        #expect(verdict(rules, PolicyFixture.question("web", "db", 5433)) == #"true policy 0 allow[0] "all""#)
    }

    @Test("what no rule matches is denied, or left to the configurations, as the policy says")
    func unmatched() {
        let question = PolicyFixture.question("a", "b", 1)
        #expect(verdict([], question) == "true -")
        #expect(verdict([], question, unmatched: .deny) == "false policy 0 no rule allows it")
    }

    @Test("labels, versions, topics, protocol and digests must all hold")
    func conditions() {
        var rule = PolicyFixture.rule(.deny)
        rule.from.labels = ["team": "red"]
        rule.to.versions = ["2"]
        rule.topics = ["svc/default/web"]
        rule.protocol = .tcp
        rule.from.executables = [[UInt8](repeating: 7, count: 32)]
        var question = PolicyFixture.question("a", "web", 80)
        question.from.labels = ["team": "red", "x": "y"]
        question.to.version = "2"
        question.to.topics = ["svc/default/web"]
        question.from.executable = .init(digest: [UInt8](repeating: 7, count: 32), attested: .issuer)
        #expect(rule.matchesIgnoringTimeWindow(question))
        for change: (inout PolicyQuery) -> Void in [
            { $0.from.labels["team"] = "blue" }, { $0.to.version = "1" }, { $0.to.topics = [] },
            { $0.port = ServicePort(80, .udp) }, { $0.from.executable?.attested = .own },
            { $0.from.executable?.digest[0] = 8 }, { $0.from.executable = nil },
        ] {
            var other = question
            change(&other)
            #expect(!rule.matchesIgnoringTimeWindow(other))
        }
        rule.from.believesOwnWord = true
        question.from.executable?.attested = .own
        #expect(rule.matchesIgnoringTimeWindow(question))
    }

    @Test("a version is the same to a policy as to shares and names")
    func versions() {
        func denies(_ named: [String], _ version: String) -> Bool {
            var rule = PolicyFixture.rule(.deny)
            rule.to.versions = named
            var question = PolicyFixture.question("a", "web", 80)
            question.to.version = version
            let isDenied = !compile(fixture.document([rule])).verdict(question, at: now).isAllowed
            // As the caller's version, and among many rules, too.
            (rule.from.versions, rule.to.versions, question.from.version) = (named, nil, version)
            let others = (0..<40).map { PolicyFixture.rule(.deny, "r\($0)", ports: [UInt16(1000 + $0)]) }
            let many = compile(fixture.document(others + [rule])).verdict(question, at: now)
            #expect(many.isAllowed != isDenied, "\(named) \(version)")
            return isDenied
        }
        for version in [
            "2", "2.0", "2.1.3", "v2.0", "2,0", "V2", "2.0-rc1", "2." + String(repeating: "0", count: 62),
        ] {
            #expect(denies(["2"], version) && denies(["1", "v2"], version), "\(version)")
        }
        for version in ["20", "1.2", "", "3", "β"] { #expect(!denies(["2"], version), "\(version)") }
        #expect(denies(["2.0"], "2,0") && !denies(["2.0"], "2") && !denies(["2.0"], "2.1"))
        #expect(denies(["β"], "β") && !denies(["β"], "") && !denies([""], "2") && denies([""], ""))
    }

    @Test("rules about channels decide by their names, and nothing about flows")
    func channels() {
        func channel(_ name: String?, _ document: PolicyDocument) -> Bool {
            var question = PolicyFixture.question("shop", "billing", 6379)
            question.channel = name.map { .named(Array($0.utf8)) } ?? .any
            return compile(document).verdict(question, at: now).isAllowed
        }
        var document = fixture.document()
        document.channelRules = [PolicyFixture.channels(.deny, ["orders.secret*"], to: "billing")]
        #expect(
            channel(nil, document) && channel("orders.new", document) && !channel("orders.secret.1", document)
        )
        #expect(compile(document).verdict(PolicyFixture.question("shop", "billing", 6379), at: now).isAllowed)
        // Without a rule nothing passes; with one, what it names.
        document = fixture.document(unmatched: .deny)
        #expect(!channel(nil, document) && !channel("news", document))
        document.channelRules = [PolicyFixture.channels(.allow, ["news"], to: "billing")]
        #expect(channel(nil, document) && channel("news", document) && !channel("orders", document))
        #expect(
            !compile(document).verdict(PolicyFixture.question("shop", "billing", 6379), at: now).isAllowed)
        // A rule about the port still is about all channels.
        document.rules = [PolicyFixture.rule(.deny, to: "billing", ports: [6379])]
        #expect(!channel("news", document))
        document.rules = [PolicyFixture.rule(.allow, to: "billing")]
        #expect(channel("orders", document))
    }

    @Test("each kind of revocation stops a flow at either end, with its reason")
    func revocations() {
        var document = fixture.document()
        document.revocations = fixture.full().revocations
        let policy = compile(document)
        for change: (inout PolicySubject) -> Void in [
            { $0.workload = PolicyFixture.subject("old").workload },
            { $0.instance = TrustFixture.instance(4) },
            { $0.issuerKeyID = [UInt8](repeating: 3, count: 16) }, { $0.serial = 12 },
        ] {
            var question = PolicyFixture.question("a", "b", 1)
            #expect(policy.verdict(question, at: now).isAllowed)
            change(&question.to)
            #expect(policy.isRevoked(question.to))
            #expect(policy.verdict(question, at: now).reason == .revocation)
            (question.from, question.to) = (question.to, question.from)
            #expect(policy.verdict(question, at: now).reason == .revocation)
        }
        let question = PolicyFixture.question("old", "b", 1)
        #expect(
            policy.verdict(question, at: now).rule == "policy 0 revocations[0] identity default/old: left")
    }

    @Test("a lock holds until both clocks say that it is over, an allow only while both say so")
    func clocks() {
        var document = fixture.document([PolicyFixture.rule(.allow, "w")], unmatched: .deny)
        document.rules[0].window.notAfter = now.clock + .seconds(60)
        document.locks = [
            PolicyLock(PolicyFixture.pattern("db"), until: now.clock + .seconds(10), reason: "drill")
        ]
        let policy = compile(document)
        func reason(_ to: String, _ clock: UInt64, _ steady: UInt64) -> CloseReason {
            policy.verdict(
                PolicyFixture.question("a", to, 1),
                at: WallAndSteadyTime(
                    clock: now.clock + .seconds(clock), steady: now.clock + .seconds(steady))
            ).reason
        }
        #expect(reason("db", 9, 9) == .lock)
        #expect(reason("db", 10, 9) == .lock)
        #expect(reason("db", 9, 10) == .lock)
        #expect(reason("db", 10, 10) == .finished)
        #expect(reason("web", 59, 59) == .finished)
        #expect(reason("web", 60, 59) == .policy)
        #expect(reason("web", 59, 60) == .policy)
    }

    @Test("a daily window goes over midnight, and its ends are boundaries")
    func daily() {
        let midnight = WallTime(milliseconds: now.clock.milliseconds / 86_400_000 * 86_400_000)
        var document = fixture.document([PolicyFixture.rule(.deny, "night")])
        document.rules[0].window.daily = .init(start: 22 * 60, end: 6 * 60)
        let policy = compile(document)
        func isAllowed(_ minutes: UInt64) -> Bool {
            policy.verdict(
                PolicyFixture.question("a", "b", 1),
                at: WallAndSteadyTime(midnight + .seconds(minutes * 60))
            ).isAllowed
        }
        #expect(!isAllowed(0) && !isAllowed(359) && isAllowed(360) && isAllowed(1319) && !isAllowed(1320))
        #expect(policy.nextTimeBoundary(after: midnight) == midnight + .seconds(6 * 3600))
        #expect(
            policy.nextTimeBoundary(after: midnight + .seconds(6 * 3600)) == midnight + .seconds(22 * 3600))
        #expect(
            policy.nextTimeBoundary(after: midnight + .seconds(22 * 3600)) == midnight + .seconds(30 * 3600))
        document.locks = [
            PolicyLock(PolicyFixture.pattern("x"), until: midnight + .seconds(100), reason: "")
        ]
        #expect(compile(document).nextTimeBoundary(after: midnight) == midnight + .seconds(100))
        #expect(compile(fixture.document()).nextTimeBoundary(after: midnight) == nil)
    }

    @Test("the index finds what a search through all rules finds")
    func indexIsExact() {
        var numbers = SeededNumbers(state: 99)
        let names = ["a", "b", "*"]
        for round in 0..<40 {
            let count = round % 2 == 0 ? 12 : 300
            let rules = (0..<count).map { _ in randomRule(&numbers, names) }
            let policy = compile(fixture.document(rules))
            for _ in 0..<60 {
                let question = randomQuestion(&numbers)
                func first(_ action: PolicyRule.Action) -> Int? {
                    rules.firstIndex {
                        $0.action == action && $0.matchesIgnoringTimeWindow(question)
                            && $0.window.contains(now.clock)
                    }
                }
                let expected =
                    first(.deny).map { "policy 0 deny[\($0)] \"r\"" }
                    ?? first(.allow).map { "policy 0 allow[\($0)] \"r\"" }
                #expect(policy.verdict(question, at: now).rule == expected)
            }
        }
    }

    private static let versions = ["", "0", "1", "1.2", "v1-2", "1.2.3", "β"]

    private func randomRule(_ numbers: inout SeededNumbers, _ names: [String]) -> PolicyRule {
        func name() -> String { names[numbers.below(3)] }
        var rule = PolicyFixture.rule(
            numbers.below(2) == 0 ? .allow : .deny, from: "\(name())/\(name())", to: "\(name())/\(name())")
        if numbers.below(2) == 0 {
            rule.to.patterns.append(PeerPattern(PolicyFixture.pattern("\(name())/\(name())")))
        }
        if numbers.below(2) == 0 { rule.ports = [UInt16(numbers.below(4)), UInt16(numbers.below(4))] }
        if numbers.below(3) == 0 { rule.from.labels = ["l\(numbers.below(2))": "v\(numbers.below(2))"] }
        if numbers.below(3) == 0 { rule.to.versions = [CompiledPolicyTests.versions[numbers.below(7)]] }
        if numbers.below(4) == 0 { rule.protocol = .udp }
        if numbers.below(4) == 0 {
            rule.window.notAfter = now.clock + .milliseconds(UInt64(numbers.below(2)))
        }
        return rule
    }

    private func randomQuestion(_ numbers: inout SeededNumbers) -> PolicyQuery {
        func subject() -> PolicySubject {
            let names = ["a", "b", "c"]
            var subject = PolicyFixture.subject(names[numbers.below(3)], namespace: names[numbers.below(3)])
            subject.labels = ["l0": "v\(numbers.below(2))", "l1": "v\(numbers.below(2))"]
            subject.version = CompiledPolicyTests.versions[numbers.below(7)]
            return subject
        }
        return PolicyQuery(
            from: subject(), to: subject(),
            port: ServicePort(UInt16(numbers.below(5)), numbers.below(3) == 0 ? .udp : .tcp))
    }
}
