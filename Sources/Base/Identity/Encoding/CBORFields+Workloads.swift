import Primitives

extension CBORFields {
    /// Decodes a workload's name from two fields: the namespace at `key`, and the name at `key + 1`.
    package func workloadName(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> WorkloadName {
        try text(key, name) { try WorkloadName(namespace: $0, name: text(key + 1)) }
    }
}
