// Reads a service's resource limits.

import Primitives
import Workloads

extension ComposeService {
    /// - Parameter what: the limit's name in mesh's own config format.
    mutating func readLimit(_ value: ComposeValue, of what: String) throws(FileNote) {
        var limits = configuration.limits
        let text = try value.string(what)
        try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseResourceLimit("\(what)=\(text)", into: &limits)
        }
        configuration.limits = limits
    }

    /// Reads the limits of `deploy.resources`.
    mutating func readDeployedLimits(_ value: ComposeValue) throws(FileNote) {
        for (key, what) in [("memory", "memory"), ("cpus", "processors"), ("pids", "processes")] {
            if let amount = value[key], !amount.isNull { try readLimit(amount, of: what) }
        }
    }
}
