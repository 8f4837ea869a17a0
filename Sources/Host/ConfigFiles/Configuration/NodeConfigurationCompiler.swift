// Compiles a node's config file to a `NodeConfiguration`, or reports up to 20 errors.

import HostSupport
import Identity
import Primitives
import Workloads

package struct NodeConfigurationCompiler {
    static let keys = ["mesh"] + NodeConfigurationKey.all.map(\.name)

    private var problems: [ConfigurationProblem] = []

    /// Compiles a node's config file.
    ///
    /// - Parameters:
    ///   - bytes: the file's content.
    ///   - file: the file's name, for error messages.
    package static func compile(
        _ bytes: [UInt8], file: String
    ) throws(ConfigurationFailure) -> NodeConfiguration {
        try TextFileNormalizer.parseRetryingWithASCIISpaces(bytes) { (bytes) throws(ConfigurationFailure) in
            var compiler = NodeConfigurationCompiler()
            var configuration = NodeConfiguration()
            do throws(ConfigurationProblem) {
                configuration = try compiler.parseConfiguration(bytes)
            } catch {
                compiler.problems.append(error)
            }
            guard compiler.problems.isEmpty else {
                let sorted = compiler.problems.sorted { $0.line < $1.line }
                throw ConfigurationFailure(file: file, problems: Array(sorted.prefix(20)))
            }
            return configuration
        }
    }

    private mutating func parseConfiguration(
        _ bytes: [UInt8]
    ) throws(ConfigurationProblem) -> NodeConfiguration {
        let root = try YAMLDocument.parse(bytes)
        guard case .mapping(let pairs) = root.content else {
            throw ConfigurationProblem(
                line: root.line,
                "the file must contain a mapping, but contains \(root.isNull ? "no value" : root.errorDescription)",
                fix: "start with \"mesh: 1\", then one key per line")
        }
        let values = try ConfigurationCompiler.valuesByUniqueKey(
            pairs, knownKeys: NodeConfigurationCompiler.keys, context: "a node's config file")
        try ConfigurationCompiler.checkSchemaVersion(firstEntry: pairs.first, line: root.line)
        var configuration = NodeConfiguration()
        for key in NodeConfigurationKey.all {
            guard let value = values[key.name] else { continue }
            configuration[keyPath: key.field] = parseEntries(value, key)
        }
        return configuration
    }

    private mutating func parseEntries(_ value: YAMLValue, _ key: NodeConfigurationKey) -> [String] {
        var items = [value]
        if case .list(let list) = value.content { items = list }
        var parsed: [String] = []
        for item in items {
            do throws(ConfigurationProblem) {
                guard parsed.count < Limits.nodeSeedsMaximum else {
                    throw ConfigurationProblem(
                        line: item.line, "\(key.name) has more than \(Limits.nodeSeedsMaximum) entries",
                        fix: "remove some entries")
                }
                let text = try ConfigurationCompiler.requireString(item, key.name)
                parsed.append(
                    try item.attachingLineToErrors { () throws(ConfigurationError) in try key.read(text) })
            } catch {
                problems.append(error)
            }
        }
        return parsed
    }
}
