// Reads a service's resource limits.

import Primitives
import Workloads

extension ComposeServiceParser {
    /// - Parameter what: the limit's name in mesh's own config format.
    mutating func readResourceLimit(_ value: ComposeValue, named what: String) throws(FileLineDiagnostic) {
        var limits = configuration.limits
        let text = try value.requireString(what)
        try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseResourceLimit("\(what)=\(text)", into: &limits)
        }
        configuration.limits = limits
    }

    /// Reads the limits of `deploy.resources`.
    mutating func readLimitsOfDeploySection(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for (key, what) in [("memory", "memory"), ("cpus", "processors"), ("pids", "processes")] {
            if let amount = value[key], !amount.isNull { try readResourceLimit(amount, named: what) }
        }
    }
}
