// Capabilities, which compose files and manifests add and drop alike.

import Workloads

extension WorkloadConfiguration {
    /// - Parameter isTaken: whether the program is to be without them.
    mutating func readCapabilities(_ value: ComposeValue, isTaken: Bool) throws(FileNote) {
        for item in value.items {
            let text = try item.string("capabilities")
            let name = try item.checked { () throws(ConfigurationError) in
                try ConfigurationGrammar.capability((isTaken ? "-" : "") + text)
            }
            if !image.capabilities.contains(name) { image.capabilities.append(name) }
        }
    }
}
