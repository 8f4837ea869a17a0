/// The name of a pool, which is a trust domain that a user has named.
package struct PoolName: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// The form of a valid name, as advice for error messages.
    package static let advice: String =
        "use up to 63 lowercase letters, digits and inner hyphens, and don't start with local-"

    package let description: String

    /// Returns nil unless `text` is one DNS label. The prefix `local-` is reserved for the generated names of trust domains.
    package init?(parsing text: String) {
        guard WorkloadName.isDNSLabel(text), !text.hasPrefix("local-") else { return nil }
        description = text
    }

    package static func < (left: PoolName, right: PoolName) -> Bool { left.description < right.description }
}
