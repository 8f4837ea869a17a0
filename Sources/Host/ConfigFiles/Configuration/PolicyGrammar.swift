// Parses the scalar values of a policy file and of the commands that change a policy.

import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

package enum PolicyGrammar {
    /// Parses a duration such as `90s`, `10m`, `2h` or `7d`.
    package static func parseDuration(_ text: String) throws(ConfigurationError) -> MonotonicTime.Duration {
        let units: [String: Double] = ["s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000]
        guard text.dropLast().allSatisfy(\.isNumber),
            let total = DurationParser.milliseconds(text, units: units),
            (1_000...31_536_000_000).contains(total)
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid duration", fix: "write 90s, 10m, 2h or 7d, up to one year")
        }
        return .milliseconds(UInt64(total))
    }

    package static func validatedReason(_ text: String) throws(ConfigurationError) -> String {
        guard text.utf8.count <= Limits.policyReasonBytesMaximum else {
            throw ConfigurationError(
                "the reason has \(text.utf8.count) bytes",
                fix: "use at most \(Limits.policyReasonBytesMaximum)")
        }
        return text
    }

    /// Parses a `namespace/name` or `pool/namespace/name` pattern. The namespace and the name are required, and each may be `*`.
    ///
    /// - Parameter ownPool: the pool whose name means the local workloads.
    package static func parseIdentityPattern(
        _ text: String, trustDomain: String?, ownPool: PoolName? = nil
    ) throws(ConfigurationError) -> PeerPattern {
        let isWhole: Bool =
            switch MeshDNSNames.parse(text, namespace: "") {
            case .workload, .foreign: true
            default: false
            }
        guard text.contains("/") || isWhole else {
            var spelled = text == "*" ? "*/*, or default/*" : "default/\(text)"
            if case .workload(let name) = MeshDNSNames.parse(text, namespace: "default") {
                spelled = name.description
            }
            throw ConfigurationError(
                "\"\(text)\" has no namespace, which a policy requires", fix: "write \(spelled)")
        }
        let pattern: PeerPattern = try ConfigurationGrammar.parsePeerPattern(
            text, namespace: "", trustDomain: trustDomain)
        let resolved: PeerPattern = pattern.resolved(inPool: ownPool)
        // The result would be `*/*`, which in a denial also covers the workloads of other pools.
        guard pattern.pool == nil || resolved != .anyone else {
            throw ConfigurationError(
                "\"\(text)\" names this whole pool, which a policy can't do",
                fix:
                    "list its namespaces, or write */*, which in a deny rule or a lock also covers other pools"
            )
        }
        return resolved
    }

    package static func parseIdentityPattern(
        _ value: YAMLValue, _ key: String, trustDomain: String?, ownPool: PoolName?
    ) throws(ConfigurationProblem) -> PeerPattern {
        let text = try ConfigurationCompiler.requireString(value, key)
        return try value.attachingLineToErrors { () throws(ConfigurationError) in
            try parseIdentityPattern(text, trustDomain: trustDomain, ownPool: ownPool)
        }
    }

    /// Parses the subject of a revocation. `kind` is `identity`, `instance`, `issuer` or `serial`.
    package static func parseRevocationSubject(
        kind: String, _ text: String, trustDomain: String?, ownPool: PoolName?
    ) throws(ConfigurationError) -> PolicyRevocation.Subject {
        switch kind {
        case "identity":
            guard
                let pattern = try parseIdentityPattern(text, trustDomain: trustDomain, ownPool: ownPool).local
            else {
                throw ConfigurationError(
                    "\"\(text)\" is in another pool, and only that pool can revoke it",
                    fix: "block it here with mesh lock '\(text)' --ttl 1h, or with a deny rule")
            }
            guard case .exactly(let space) = pattern.namespace, case .exactly(let name) = pattern.name else {
                throw ConfigurationError(
                    "\"\(text)\" is a pattern, and a revocation is permanent",
                    fix: "list each identity, or lock the pattern")
            }
            return .identity(try ConfigurationGrammar.parseWorkloadName(namespace: space, name: name))
        case "instance":
            guard let instance = [UInt8](hex: text).flatMap(InstanceID.init) else {
                throw ConfigurationError(
                    "\"\(text)\" is not a valid instance ID",
                    fix: "use the 32 hex digits from mesh status NAME")
            }
            return .instance(instance)
        case "issuer":
            guard let keyID = [UInt8](hex: text), keyID.count == 16 else {
                throw ConfigurationError(
                    "\"\(text)\" is not a valid key ID", fix: "use the 32 hex digits from mesh trust show")
            }
            return .issuer(keyID: keyID)
        default:
            guard let serial = UInt64(text) else {
                throw ConfigurationError(
                    "\"\(text)\" is not a serial number", fix: "write the number, from mesh status --json")
            }
            return .serial(serial)
        }
    }

    /// Runs `body`, and converts a parse error into a command error with the usage exit code.
    package static func withParseErrorAsUsageError<Value>(
        _ body: () throws(ConfigurationError) -> Value
    ) throws(CommandError) -> Value {
        do throws(ConfigurationError) { return try body() } catch {
            throw CommandError(error.what, fix: error.fix, exitCode: 64)
        }
    }
}

// MARK: - Parsing YAML values

extension PolicyGrammar {
    /// Parses the name of an enumeration's case.
    package static func parseChoice<Choice>(
        _ value: YAMLValue, _ key: String, _ choices: [Choice], _ name: KeyPath<Choice, String>
    ) throws(ConfigurationProblem) -> Choice {
        let text = try ConfigurationCompiler.requireString(value, key)
        guard let choice = choices.first(where: { $0[keyPath: name] == text.lowercased() }) else {
            let names = choices.map { $0[keyPath: name] }
            let near = SpellingSuggestions.closestMatch(to: text, in: names)
            throw ConfigurationProblem(
                line: value.line, "unknown \(key) value \"\(text.prefix(80))\"",
                fix: near.map { "did you mean \"\($0)\"?" } ?? "use \(names.joined(separator: " or "))")
        }
        return choice
    }

    package static func requireList(
        _ value: YAMLValue, _ key: String, example: String, atMost maximum: Int
    ) throws(ConfigurationProblem) -> [YAMLValue] {
        guard case .list(let items) = value.content else {
            throw ConfigurationProblem(
                line: value.line, "\(key) is \(value.errorDescription), not a list",
                fix: "write \(key): [\(example)], or \(key): [] for none")
        }
        guard items.count <= maximum else {
            throw ConfigurationProblem(
                line: value.line, "\(key) has \(items.count) entries",
                fix: "use at most \(maximum)")
        }
        return items
    }

    /// Returns the entries of a non-empty list. A single value is treated as a list of one.
    package static func requireOneOrMoreItems(
        _ value: YAMLValue, _ key: String, atMost maximum: Int
    ) throws(ConfigurationProblem) -> [YAMLValue] {
        guard case .list(let items) = value.content else { return [value] }
        guard (1...maximum).contains(items.count) else {
            throw ConfigurationProblem(
                line: value.line, "\(key) has \(items.count) entries",
                fix: items.isEmpty ? "add an entry, or remove \(key)" : "use at most \(maximum)")
        }
        return items
    }

    package static func requireMapping(
        _ value: YAMLValue, knownKeys known: [String], context what: String, example: String
    ) throws(ConfigurationProblem) -> [String: YAMLValue] {
        guard case .mapping(let pairs) = value.content else {
            throw ConfigurationProblem(
                line: value.line, "\(what) must be a mapping, but is \(value.errorDescription)",
                fix: "write \(example)")
        }
        return try ConfigurationCompiler.valuesByUniqueKey(pairs, knownKeys: known, context: what)
    }

    /// Parses a UTC time in whole seconds, such as `2026-01-31T12:00:00Z`.
    package static func parseTime(_ value: YAMLValue, _ key: String) throws(ConfigurationProblem) -> WallTime
    {
        let text = try ConfigurationCompiler.requireString(value, key)
        guard let seconds = WallTime.seconds(rfc3339: text), seconds >= 0 else {
            throw ConfigurationProblem(
                line: value.line, "\(key) is \(value.errorDescription), which is not a valid time",
                fix: "write it in UTC, such as 2026-01-31T12:00:00Z")
        }
        return WallTime(seconds: Int64(seconds))
    }
}
