// The `ready` key: how a runner determines whether callers should be able to reach a program. Performs no I/O.

import Primitives

package enum ReadinessSource: Hashable, Sendable {
    /// Ready while the `health` check passes.
    case healthy
    case check(HealthCheck)
    /// Ready while all programs pass their own checks.
    case programs

    /// The separate check for readiness, if there is one.
    package var check: HealthCheck? { if case .check(let check) = self { check } else { nil } }

    var value: ConfigurationValue {
        switch self {
        case .healthy: .text("health")
        case .check(let check): check.value
        case .programs: .text("programs")
        }
    }
}

extension ConfigurationGrammar {
    /// Parses `health`, `programs`, or a check in the syntax of the `health` key. Returns nil for `none`.
    package static func parseReadiness(_ text: String) throws(ConfigurationError) -> ReadinessSource? {
        if ["health", "healthy"].contains(text.lowercased()) { return .healthy }
        if text.lowercased() == "programs" { return .programs }
        return try parseHealthCheck(text).map { .check($0) }
    }
}

extension ReadinessSource {
    package var item: CBOR {
        switch self {
        case .healthy: .bool(true)
        case .check(let check): check.item
        case .programs: .bool(false)
        }
    }

    package init(_ item: CBOR) throws(CBORError) {
        self =
            item == .bool(true) ? .healthy : item == .bool(false) ? .programs : .check(try HealthCheck(item))
    }
}
