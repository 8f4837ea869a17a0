// Reads a container's resource limits.

import Primitives
import Workloads

extension PodReader {
    /// Reports each resource in `limits` or `requests` that mesh ignores, and rejects those that Kubernetes doesn't define.
    mutating func checkResources(_ value: ComposeValue?, of section: String) throws(FileLineDiagnostic) {
        for entry in value?.entries ?? []
        where !["memory", "cpu"].contains(entry.key) && !entry.key.contains("/") {
            guard entry.key == "ephemeral-storage" || entry.key.hasPrefix("hugepages-") else {
                let near = SpellingSuggestion.closestMatch(
                    to: entry.key, in: ["memory", "cpu", "ephemeral-storage"])
                throw entry.value.errorAtLocation(
                    section == "limits"
                        ? "unknown resource limit \(entry.key)" : "unknown resource \(entry.key)",
                    fix: near.map { "did you mean \($0)?" } ?? "write memory or cpu")
            }
            addFinding(
                .otherwise("\(entry.key) in \(section) has no effect: only memory and cpu count"),
                line: entry.line)
        }
    }

    /// Reads `resources.limits`. As in Kubernetes, 0 means no limit.
    mutating func readLimits(_ value: ComposeValue?) throws(FileLineDiagnostic) {
        var limits = ResourceLimits()
        if let memory = value?["memory"] {
            let bytes = try memory.requireMemoryBytes("memory")
            try memory.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseResourceLimit(
                    "memory=\(UInt64(min(max(bytes, 0), 0x1p60)))", into: &limits)
            }
        }
        if let processors = value?["cpu"] {
            let count = min(max(try processors.requireQuantity("cpu"), 0), 100_000)
            // Raise a tiny CPU limit to the minimum, as Kubernetes also does.
            let least = count == 0 ? 0 : Limits.processorLimitMinimum
            try processors.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseResourceLimit(
                    "processors=\(max(least, UInt64((count * 1_000).rounded())))m", into: &limits)
            }
        }
        configuration.limits = limits
    }
}
