import Identity
import Primitives
import SeededInput
import SidecarProtocol
import Workloads

/// Generates configs and policies without three-part names. The few labels include the names of pools, so that they often coincide.
struct LocalRuleGenerator {
    static let labels: [String] = ["eu", "hq", "shop", "web"]
    static let time: WallTime = WallTime(seconds: 1_800_000_000)

    var numbers: SeededNumbers

    mutating func label() -> String { Self.labels[numbers.below(Self.labels.count)] }

    mutating func name() throws -> WorkloadName { try WorkloadName(namespace: label(), name: label()) }

    mutating func patternText() -> String {
        (0..<2).map { _ in numbers.below(2) == 0 ? "*" : label() }.joined(separator: "/")
    }

    mutating func pattern() throws -> IdentityPattern {
        try IdentityPattern(parsing: patternText(), namespace: "shop", trustDomain: nil)
    }

    mutating func configuration() throws -> WorkloadConfiguration {
        var result = WorkloadConfiguration(workload: try name())
        result.serves = [ServicePort(80, .tcp)]
        for _ in 0..<numbers.below(4) {
            let accept: String = [patternText(), label(), "d/" + patternText(), patternText() + ":80"][
                numbers.below(4)]
            let call: String = ["\(try name())", "\(label()).\(label()).mesh", "d/\(try name()):80"][
                numbers.below(3)]
            result.accepts.append(try .init(parsing: accept, namespace: "shop", trustDomain: "d"))
            result.calls.append(try .init(parsing: call, namespace: "shop", trustDomain: "d"))
            result.names.append(
                try ConfigurationGrammar.parseNameAlias("alias=\(try name())", namespace: "shop"))
        }
        return result
    }

    mutating func policy() throws -> PolicyDocument {
        var result = PolicyDocument(
            trustDomain: TrustDomainID([UInt8](repeating: 1, count: 32))!, epoch: 1, issuedAt: Self.time,
            mode: .enforce,
            unmatched: .deny)
        for index in 0..<numbers.below(8) {
            var rule = PolicyRule(
                numbers.below(4) == 0 ? .deny : .allow, name: "r\(index)", from: .init([try pattern()]),
                to: .init([try pattern(), try pattern()]))
            if numbers.below(4) == 0 { rule.from.labels = ["team": "blue"] }
            result.rules.append(rule)
        }
        if numbers.below(4) == 0 {
            result.locks = [PolicyLock(try pattern(), until: Self.time + .seconds(9), reason: "")]
        }
        if numbers.below(4) == 0 {
            result.revocations = [PolicyRevocation(.identity(try name()), reason: "")]
        }
        return result
    }

    /// Returns the hash of the bytes of 100 configs and policies, and of their decisions about local workloads.
    mutating func digest() throws -> String {
        var transcript: [UInt8] = []
        let port = ServicePort(80, .tcp)
        for _ in 0..<100 {
            let (configuration, document) = try (configuration(), policy())
            transcript += configuration.encoded() + document.encodedBody()
            let authorizer = Authorizer(configuration: configuration, gate: DecisionEpochCounter())
            let policy = CompiledPolicy(document, head: .initial(of: document.trustDomain))
            for _ in 0..<8 {
                let (from, to) = try (PolicySubject(name()), PolicySubject(name()))
                let verdict = policy.verdict(
                    PolicyQuery(from: from, to: to, port: port), at: WallAndSteadyTime(Self.time))
                transcript += authorizer.authorizeInboundByConfig(from: from.workload, port: port).rule.utf8
                transcript += authorizer.authorizeOutboundByConfig(to: to.workload, port: 80).rule.utf8
                transcript += "\(verdict.isAllowed) \(verdict.rule ?? "")".utf8
            }
        }
        return SHA256.hash(transcript).hex
    }
}
