// The `available` key: how many instances must stay ready while others are updated or moved. Performs no I/O.

import Primitives

package struct AvailabilityBudget: Hashable, Sendable {
    package enum CountOrPercentage: Hashable, Sendable {
        case number(UInt64)
        /// A percentage of the desired instances, rounded up.
        case share(UInt64)
    }

    package var amount: CountOrPercentage
    /// If true, `amount` is how many instances may be unavailable. If false, it is how many must be ready.
    package var isMissing = false
    /// The group of workloads in the same namespace that share this budget; empty if it isn't shared.
    package var group = ""

    package init(_ amount: CountOrPercentage) { self.amount = amount }

    /// Returns how many of `count` instances may be unavailable at once.
    package func maximumUnavailable(of count: UInt64) -> UInt64 {
        let number: UInt64 =
            switch amount {
            case .number(let number): min(number, count)
            case .share(let share): min((count * share + 99) / 100, count)
            }
        return isMissing ? number : count - number
    }
}

// MARK: - Parsing and printing

extension AvailabilityBudget {
    private static let fix = "write 2, 50% or {missing: 1}"

    /// Parses an amount such as `2` or `50%`.
    package static func parseAmount(_ text: String) throws(ConfigurationError) -> CountOrPercentage {
        let isShare = text.hasSuffix("%")
        guard let number = UInt64(isShare ? text.dropLast().filter { $0 != " " } : text),
            number <= (isShare ? 100 : Limits.instancesMaximum)
        else { throw ConfigurationError("\"\(text)\" is not a valid number of instances", fix: fix) }
        return isShare ? .share(number) : .number(number)
    }

    /// Parses one value of the `available` key: `2` alone, `least=2`, `missing=1`, `group=NAME`, or `none`, which clears `budget`.
    package static func parseAvailableValue(
        _ text: String, into budget: inout AvailabilityBudget?
    ) throws(ConfigurationError) {
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        if parts.count == 1, text.lowercased() == "none" {
            budget = nil
            return
        }
        var own = budget ?? AvailabilityBudget(.number(0))
        switch (parts.count, parts[0].lowercased()) {
        case (1, _):
            own.amount = try parseAmount(parts[0])
            own.isMissing = false
        case (_, "least"):
            own.amount = try parseAmount(parts[1])
            own.isMissing = false
        case (_, "missing"):
            own.amount = try parseAmount(parts[1])
            own.isMissing = true
        case (_, "group"):
            guard (1...253).contains(parts[1].utf8.count) else {
                throw ConfigurationError(
                    "\"\(parts[1])\" is not a valid group name", fix: "use 1 to 253 bytes")
            }
            own.group = parts[1]
        default: throw ConfigurationError("available has no key \(parts[0])", fix: fix)
        }
        budget = own
    }

    /// The amount as text, such as `2` or `50%`.
    package var spelling: String {
        switch amount {
        case .number(let number): "\(number)"
        case .share(let share): "\(share)%"
        }
    }

    /// The budget as written in a config file.
    var value: ConfigurationValue {
        if !isMissing, group.isEmpty { return .text(spelling) }
        return .fields(
            [(isMissing ? "missing" : "least", .text(spelling))]
                + (group.isEmpty ? [] : [("group", .text(group))]))
    }
}

// MARK: - Encoding

extension AvailabilityBudget {
    package var item: CBOR { .array([.text(spelling), .bool(isMissing), .text(group)]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "available")
        amount = try fields.text(0) { try AvailabilityBudget.parseAmount($0) }
        isMissing = try fields.bool(1)
        group = try fields.text(2)
    }
}
