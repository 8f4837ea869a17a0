import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport
@testable import MeshCommand

@Suite struct PolicyCompilerTests {
    static let now = WallTime(seconds: 1_800_000_000)
    static let key = SigningKeyPair(seed: [UInt8](repeating: 3, count: 32)).publicKey

    private func compile(_ text: String, _ ownKey: SigningPublicKey? = key) throws -> CompiledPolicyFile {
        try PolicyCompiler.compile(
            Array(text.utf8), file: "p.yaml", trustDomain: "example.org", ownKey: ownKey,
            at: PolicyCompilerTests.now)
    }

    static let everything = """
        mesh-policy: 1
        mode: audit
        unmatched: configs
        discover: Internet
        freshness: {keys: [self]}
        rules:
          - name: no-guests
            deny: {from: guest/*, to: [shop/web, "*/db"], ports: [80, 443], protocol: tcp}
          - name: gold
            allow:
              from: {name: shop/*, labels: {tier: gold}, version: "1.10", digest: \(digest), self: true}
              to: {name: "*/*", version: [a, b]}
              topics: [svc/shop/web]
              window: {from: "2027-01-01T00:00:00Z", until: "2027-02-01T00:00:00Z", daily: "22:00-06:00"}
          - deny: {from: shop/batch, labels: {tier: tin}}
          - {name: quiet, deny: {from: shop/*, to: guest/*, channels: ["orders.*", news]}}
          - deny: {to: shop/api, requests: ["* /admin/*", "get /a,b"]}
        revoke:
          - {identity: shop/old, reason: stolen}
          - instance: "00112233445566778899aabbccddeeff"
          - issuer: "ffeeddccbbaa99887766554433221100"
          - serial: 18446744073709551615
        locks:
          - {identity: shop/*, until: "2027-03-01T00:00:00Z"}
          - {identity: other/w, ttl: 10m, reason: under repair}

        """
    private static let digest = String(repeating: "ab", count: 32)

    @Test("a policy file with every key compiles to the expected values")
    func everything() throws {
        let policy = try compile(PolicyCompilerTests.everything)
        #expect(policy.mode == .audit && policy.unmatched == .configs && policy.discovery == .internet)
        #expect(policy.freshnessKeys == [PolicyCompilerTests.key])
        try #require(policy.rules.count == 5 && policy.revocations.count == 4 && policy.locks.count == 2)
        let first = policy.rules[0]
        let second = policy.rules[1]
        let third = policy.rules[2]
        #expect(first.action == .deny && first.ports == [80, 443] && first.protocol == .tcp)
        #expect(first.to.patterns.map(\.description) == ["shop/web", "*/db"])
        #expect(second.from.labels == ["tier": "gold"] && second.from.versions == ["1.10"])
        #expect(second.from.executables?.first?.count == 32 && second.from.believesOwnWord)
        #expect(second.to.versions == ["a", "b"] && second.topics == ["svc/shop/web"])
        #expect(second.window.daily == .init(start: 22 * 60, end: 6 * 60))
        #expect(policy.rules.compactMap(\.channels) == [["orders.*", "news"]])
        #expect(policy.rules[4].requests?.map(\.description) == ["* /admin/*", "GET /a,b"])
        #expect(third.name == "rule-3" && third.from.labels == ["tier": "tin"])
        #expect(policy.revocations.last?.subject == .serial(.max))
        #expect(policy.locks[1].until == PolicyCompilerTests.now + .seconds(600))
    }

    @Test("a name is read as programs call it, where that has a namespace")
    func names() throws {
        let policy = try compile("mesh-policy: 1\nrules:\n  - {deny: {to: [web.shop.mesh, shop/my_db]}}\n")
        #expect(policy.rules[0].to.patterns.map(\.description) == ["shop/web", "shop/my-db"])
        #expect(throws: ConfigurationFailure.self) {
            try compile("mesh-policy: 1\nrules:\n  - {deny: {to: web.mesh}}\n")
        }
    }

    @Test("a printed policy compiles back to the same policy")
    func roundTrip() throws {
        let domain = try #require(TrustDomainID([UInt8](repeating: 1, count: 32)))
        let document = try compile(PolicyCompilerTests.everything)
            .document(of: domain, epoch: 7, at: PolicyCompilerTests.now)
        let again = try compile(PolicyText.fileText(document))
            .document(of: domain, epoch: 7, at: PolicyCompilerTests.now)
        #expect(again == document)
    }

    @Test(
        "every complaint has its line, the value and what to do",
        arguments: [
            ("mode: enforce\n", "p.yaml:1: the file doesn't start with a schema version; make"),
            ("mesh-policy: 2\n", "p.yaml:1: unknown schema version mesh-policy: \"2\"; write"),
            ("mesh-policy: 1\nmod: audit\n", "p.yaml:2: a policy has no key \"mod\"; did you mean \"mode\"?"),
            (
                "mesh-policy: 1\nmode: enforced\n",
                "p.yaml:2: unknown mode value \"enforced\"; did you mean \"enforce\"?"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {form: a/b}}\n",
                "p.yaml:3: deny has no key \"form\"; did you mean \"from\"?"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {name: x}\n",
                "p.yaml:3: a rule must have exactly one of allow and deny"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {from: web}}\n",
                "p.yaml:3: \"web\" has no namespace, which a policy requires; write default/web"
            ),
            (
                "mesh-policy: 1\nrules:\n  - deny:\n      from: other.org/a/b\n",
                "p.yaml:4: \"other.org/a/b\" is in the trust domain"
            ),
            ("mesh-policy: 1\nrules:\n  - {deny: {ports: [70000]}}\n", "p.yaml:3: \"70000\" is not a port"),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {digest: abc}}\n",
                "p.yaml:3: digest contains \"abc\", which isn't a SHA-256"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {channels: orders, ports: [6379]}}\n",
                "p.yaml:3: a rule has both channels and ports"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {channels: orders@shop}}\n",
                "p.yaml:3: the channel \"orders@shop\" includes a workload name"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {channels: a}}\n  - {deny: {from: b/c}}\n  - {deny: {channels: a}}\n",
                "p.yaml:5: channels deny[1] \"rule-3\" duplicates rule 0"
            ),
            ("mesh-policy: 1\nrules:\n  - {deny: {self: true}}\n", "p.yaml:3: self requires a digest"),
            ("mesh-policy: 1\nrules:\n  - {deny: {window: {daily: 25:00-26:00}}}\n", "p.yaml:3: daily is"),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {window: {until: \"2001-01-01T00:00:00Z\"}}}\n",
                "p.yaml:3: deny[0] \"rule-1\" can never match"
            ),
            (
                "mesh-policy: 1\nrules:\n  - {deny: {from: a/*}}\n  - {allow: {from: a/b}}\n",
                "p.yaml:4: allow[1] \"rule-2\" can never allow anything"
            ),
            (
                "mesh-policy: 1\nlocks:\n  - {identity: a/b}\n",
                "p.yaml:3: an entry of locks needs either until or ttl"
            ),
            (
                "mesh-policy: 1\nlocks:\n  - {identity: a/b, ttl: 10}\n",
                "p.yaml:3: \"10\" is not a valid duration"
            ),
            (
                "mesh-policy: 1\nrevoke:\n  - {identity: a/*}\n",
                "p.yaml:3: \"a/*\" is a pattern, and a revocation is permanent"
            ),
            (
                "mesh-policy: 1\nrevoke:\n  - {identity: a/b, serial: 1}\n",
                "p.yaml:3: an entry of revoke specifies several things"
            ),
            (
                "mesh-policy: 1\nfreshness: {keys: [abc]}\n",
                "p.yaml:2: keys contains \"abc\", which isn't a key"
            ),
            ("mesh-policy: 1\nmode: audit\nmode: audit\n", "appears more than once"),
        ])
    func printsErrors(_ text: String, _ said: String) {
        let failure = #expect(throws: ConfigurationFailure.self) { try compile(text) }
        #expect(failure?.description.contains(said) == true, "\(failure.map { "\($0)" } ?? "no complaint")")
    }

    @Test("all that is wrong is said in one run, and self needs a key")
    func several() {
        let failure = #expect(throws: ConfigurationFailure.self) {
            try compile(
                "mesh-policy: 1\nmode: x\nfreshness: {keys: [self]}\nrules: [{deny: {from: x}}, {allow: 1}]\n",
                nil)
        }
        #expect(failure?.problems.map(\.line) == [2, 3, 4, 4])
    }

    @Test("names and reasons at their limits are taken, beyond them refused")
    func limits() throws {
        func text(_ name: Int, _ reason: Int) -> String {
            "mesh-policy: 1\nrules: [{name: \(String(repeating: "n", count: name)), deny: {}}]\n"
                + "revoke: [{serial: 1, reason: \(String(repeating: "r", count: reason))}]\n"
        }
        _ = try compile(text(Limits.policyNameBytesMaximum, Limits.policyReasonBytesMaximum))
        #expect(throws: ConfigurationFailure.self) {
            try compile(text(Limits.policyNameBytesMaximum + 1, 1))
        }
        #expect(throws: ConfigurationFailure.self) {
            try compile(text(1, Limits.policyReasonBytesMaximum + 1))
        }
        func keys(_ count: Int) -> String {
            let keys = (0..<count).map { String(repeating: String($0 % 10), count: 64) }
            return
                "mesh-policy: 1\nfreshness: {keys: [\(keys.map { "\"\($0)\"" }.joined(separator: ", "))]}\n"
        }
        #expect(try compile(keys(Limits.policyFreshnessKeysMaximum)).freshnessKeys.count == 8)
        #expect(throws: ConfigurationFailure.self) {
            try compile(keys(Limits.policyFreshnessKeysMaximum + 1))
        }
    }

    @Test("spans are read in their units, up to a year")
    func durations() throws {
        for (text, seconds) in [
            ("90s", 90), ("10m", 600), ("2h", 7200), ("7d", 604_800), ("365d", 31_536_000),
        ] {
            #expect(try PolicyGrammar.parseDuration(text) == .seconds(UInt64(seconds)))
        }
        for text in ["", "s", "0s", "-1s", "1w", "366d", "1.5h", "1h30m", "٣s"] {
            #expect(throws: ConfigurationError.self) { try PolicyGrammar.parseDuration(text) }
        }
    }
}
