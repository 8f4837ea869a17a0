import Primitives
import SidecarProtocol

/// The kind of a config file, determined from its keys.
package enum ConfigurationFileKind {
    case workload
    case node
    case policy
    case alerts
    case pools

    /// Determines the kind of a file. A file that can't be parsed is treated as a workload's config, whose compiler reports the error.
    package init(_ bytes: [UInt8]) {
        let plain = TextFileNormalizer.replacingNonASCIISpaces(bytes) ?? bytes
        guard let root = try? YAMLDocument.parse(plain, atMost: Limits.policyBytesMaximum),
            case .mapping(let pairs) = root.content
        else {
            self = .workload
            return
        }
        self.init(pairs)
    }

    init(_ pairs: [(key: YAMLValue, value: YAMLValue)]) {
        let names = Set(pairs.compactMap(\.key.text))
        let isOfNode = names.isSubset(of: NodeConfigurationCompiler.keys) && names.count > 1
        if names.contains("mesh-policy") {
            self = .policy
        } else if names.contains("alerts"), !names.contains("workload"), !names.contains("command") {
            self = .alerts
        } else if names.contains("pools"), names.isSubset(of: ["mesh", "pools"]) {
            self = .pools
        } else {
            self = !names.contains("workload") && (isOfNode || names.contains("seeds")) ? .node : .workload
        }
    }
}
