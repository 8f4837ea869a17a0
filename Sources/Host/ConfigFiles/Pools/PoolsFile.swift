// Reads `pools.yaml`, in which a user lists the ssh destinations of each pool.

import HostSupport
import Identity
import Primitives
import Workloads

package enum PoolsFile {
    /// Returns each pool's destinations, in the order of the file.
    package static func compile(_ bytes: [UInt8], file: String) throws(ConfigurationFailure) -> [PoolName:
        [SSHDestination]]
    {
        try TextFileNormalizer.parseRetryingWithASCIISpaces(bytes) { (bytes) throws(ConfigurationFailure) in
            do throws(ConfigurationProblem) {
                return try parse(bytes)
            } catch {
                throw ConfigurationFailure(file: file, problems: [error])
            }
        }
    }

    private static func parse(_ bytes: [UInt8]) throws(ConfigurationProblem) -> [PoolName: [SSHDestination]] {
        let root: YAMLValue = try YAMLDocument.parse(bytes)
        guard case .mapping(let pairs) = root.content else {
            throw ConfigurationProblem(
                line: root.line, "the file has no keys", fix: "start the file with \"mesh: 1\"")
        }
        let values: [String: YAMLValue] = try ConfigurationCompiler.valuesByUniqueKey(
            pairs, knownKeys: ["mesh", "pools"], context: "a pools file")
        try ConfigurationCompiler.checkSchemaVersion(firstEntry: pairs.first, line: root.line)
        guard case .mapping(let entries)? = values["pools"]?.content else {
            throw ConfigurationProblem(
                line: values["pools"]?.line ?? root.line, "pools must map names to ssh destinations",
                fix: "write pools: {eu: [USER@MACHINE]}")
        }
        var pools: [PoolName: [SSHDestination]] = [:]
        for (key, value) in entries {
            guard let name = key.text.flatMap(PoolName.init(parsing:)) else {
                throw ConfigurationProblem(
                    line: key.line, "\(key.errorDescription) is not a valid pool name", fix: PoolName.advice)
            }
            guard pools.updateValue(try destinations(in: value, of: name), forKey: name) == nil else {
                throw ConfigurationProblem(
                    line: key.line, "the pool \(name) appears more than once",
                    fix: "list all its destinations in one entry")
            }
        }
        return pools
    }

    private static func destinations(in value: YAMLValue, of pool: PoolName) throws(ConfigurationProblem)
        -> [SSHDestination]
    {
        let items: [YAMLValue] = if case .list(let items) = value.content { items } else { [value] }
        guard !items.isEmpty, !value.isNull else {
            throw ConfigurationProblem(
                line: value.line, "the pool \(pool) has no destination", fix: "add USER@MACHINE")
        }
        var found: [SSHDestination] = []
        for item in items {
            guard !item.isNull, let destination = item.text.flatMap(SSHDestination.init(parsing:)) else {
                throw ConfigurationProblem(
                    line: item.line, "\(item.errorDescription) is not a valid SSH destination",
                    fix: SSHDestination.advice)
            }
            found.append(destination)
        }
        return found
    }
}
