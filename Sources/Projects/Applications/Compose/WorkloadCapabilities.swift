// Reads the Linux capabilities that compose files and Kubernetes manifests add or drop.

import Workloads

extension WorkloadConfiguration {
    /// - Parameter isTaken: whether the capabilities are dropped instead of added.
    mutating func readLinuxCapabilities(_ value: ComposeValue, areDropped isTaken: Bool)
        throws(FileLineDiagnostic)
    {
        for item in value.items {
            let text = try item.requireString("capabilities")
            let name = try item.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseCapability((isTaken ? "-" : "") + text)
            }
            if !image.capabilities.contains(name) { image.capabilities.append(name) }
        }
    }
}
