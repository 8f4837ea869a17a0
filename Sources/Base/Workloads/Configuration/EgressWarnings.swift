// Warnings about `egress` entries that can't have an effect. Such entries don't fail the launch, because the workload may need
// only the other entries.

import Identity
import Primitives

extension WorkloadConfiguration.Egress {
    /// The reason why this entry can never match an address, or nil if it can.
    package var reasonNeverMatches: ConfigurationError? {
        guard let host else { return nil }
        guard !NetworkAddressSyntax.isLocalhost(host) else {
            return ConfigurationError(
                "egress lists \(spelling), but inside a workload \(host) is the workload itself",
                fix: "run the server on this host as a workload and list it in calls, or bind it to "
                    + "one of the host's network addresses and list that address")
        }
        if NetworkAddressSyntax.isIPv6(host) {
            return ConfigurationError(
                "egress lists \(spelling), but only IPv4 leaves the mesh",
                fix: "list the host's name, or its IPv4 address")
        }
        guard let number = IPAddress(parsing: host)?.v4 else { return nil }
        let address = IPv4Address(number: number)
        if VirtualAddressRange.original.contains(address) {
            return ConfigurationError(
                "egress lists \(spelling), an address inside the mesh", fix: "list the workload in calls")
        }
        guard EgressAddressClass(address) == .never else { return nil }
        return ConfigurationError(
            "egress lists \(spelling), which is not a host address", fix: "list the host's own address")
    }
}

extension WorkloadConfiguration {
    /// A warning for each line of `egress` that has no effect, with the line's index.
    package var egressWarnings: [(index: Int, error: ConfigurationError)] {
        egress.enumerated().compactMap { (index: Int, line: Egress) in
            line.reasonNeverMatches.map { (index, $0) }
        }
    }
}
