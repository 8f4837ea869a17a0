// Parses the `health:` key of a config file.

import HostSupport
import Primitives
import Workloads

extension ConfigurationCompiler {
    private static let keys = [
        "test", "interval", "timeout", "retries", "start-period", "start-interval", "restart", "program",
        "disable",
    ]

    /// Parses a health check given as a string, a list of command words, or a mapping with Docker's keys. Returns nil if the
    /// check is disabled.
    static func parseHealthCheck(_ value: YAMLValue) throws(ConfigurationProblem) -> HealthCheck? {
        switch value.content {
        case .text:
            let text = try requireString(value, "health")
            return try value.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseHealthCheck(text)
            }
        case .list(let items):
            var words: [String] = []
            for item in items { words.append(try requireString(item, "health", allowsEmpty: !words.isEmpty)) }
            return try value.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseHealthCheck(words: words)
            }
        case .mapping(let pairs): return try parseHealthCheck(pairs, line: value.line)
        }
    }

    private static func parseHealthCheck(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], line: Int
    ) throws(ConfigurationProblem) -> HealthCheck? {
        // Accept underscores in keys, because Docker writes `start_period`.
        let dashed = pairs.map { pair -> (key: YAMLValue, value: YAMLValue) in
            guard case .text(let name, let isPlain) = pair.key.content, name.contains("_") else {
                return pair
            }
            let key = String(name.map { $0 == "_" ? "-" : $0 })
            return (YAMLValue(content: .text(key, isPlain: isPlain), line: pair.key.line), pair.value)
        }
        let values = try valuesByUniqueKey(dashed, knownKeys: keys, context: "health")
        if let value = values["disable"], try parseBoolean(value, "disable") { return nil }
        guard let test = values["test"] else {
            throw ConfigurationProblem(
                line: line, "health has no test",
                fix: "write {test: \"http://localhost:8080/health\", interval: 10s}")
        }
        if case .mapping = test.content {
            throw ConfigurationProblem(
                line: test.line, "test can't be a mapping", fix: "use a URL or a command")
        }
        guard var check = try parseHealthCheck(test) else { return nil }
        func parseDurationSetting(
            _ name: String, _ place: WritableKeyPath<HealthCheck, MonotonicTime.Duration>
        ) throws(ConfigurationProblem) {
            guard let value = values[name] else { return }
            let text = try requireString(value, name)
            check[keyPath: place] = try value.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseDuration(text)
            }
        }
        try parseDurationSetting("interval", \.interval)
        try parseDurationSetting("timeout", \.timeout)
        try parseDurationSetting("start-period", \.startPeriod)
        try parseDurationSetting("start-interval", \.startInterval)
        if let value = values["retries"] {
            let text = try requireString(value, "retries")
            guard let retries = UInt32(text) else {
                throw ConfigurationProblem(
                    line: value.line, "retries: \(text) is not a number", fix: "write retries: 3")
            }
            check.retries = retries
        }
        if let value = values["program"] { check.program = try requireString(value, "program") }
        if let value = values["restart"] { check.restarts = try parseBoolean(value, "restart") }
        if let error = check.validationError { throw ConfigurationProblem(line: line, error) }
        return check
    }

    static func parseBoolean(_ value: YAMLValue, _ key: String) throws(ConfigurationProblem) -> Bool {
        let word = try requireString(value, key).lowercased()
        if ["true", "yes", "on"].contains(word) { return true }
        if ["false", "no", "off"].contains(word) { return false }
        throw ConfigurationProblem(
            line: value.line, "\(key): \(word) is neither true nor false", fix: "write true or false")
    }
}
