import Primitives

extension CBORFields {
    /// A workload's name, which takes two fields: the namespace at `key`, and the name after it.
    package func workload(_ key: UInt64, _ name: String? = nil) throws(CBORError) -> WorkloadName {
        try text(key, name) { try WorkloadName(namespace: $0, name: text(key + 1)) }
    }
}
