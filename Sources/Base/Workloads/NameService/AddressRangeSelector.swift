// Chooses a launch's address range. A workload keeps its range across launches, because people write addresses into files such as
// pg_hba.conf.

import Identity
import Primitives

package struct AddressRangeSelector {
    @Boxed package var configuration: WorkloadConfiguration
    /// The range of the workload's last launch on this host.
    package var kept: VirtualAddressRange?
    /// Whether the workload has run under an earlier release that supported only `VirtualAddressRange.original` (198.18.0.0/15).
    package var isEarlier = false
    /// The address range, set in the environment, for workloads that don't have a range yet.
    package var preset: VirtualAddressRange?
    /// The networks that the host has addresses in, or routes to.
    package var hostNetworks: [IPNetwork] = []

    package init(_ configuration: WorkloadConfiguration) { self.configuration = configuration }

    package var ranges: InstanceAddressRanges {
        if case .range(let range) = configuration.network.addresses { return InstanceAddressRanges(range) }
        let taken = hostNetworks + egressNetworks
        var former = kept ?? preset ?? (isEarlier ? .original : nil)
        if configuration.network.addresses == .private, former == .original { former = nil }
        let own =
            former.flatMap { containsEgressDestination($0) ? nil : $0 }
            ?? VirtualAddressRange.firstFreeRange(avoiding: taken)
        let other = own == .original ? VirtualAddressRange.usual : .original
        return InstanceAddressRanges(
            own, alias: own == preset || taken.contains(where: other.overlaps) ? nil : other)
    }

    /// Returns whether `egress` lists a destination inside the range, which the range would make unreachable.
    private func containsEgressDestination(_ range: VirtualAddressRange) -> Bool {
        guard range != .original else { return false }
        let hasLAN = configuration.egress.contains { $0.destination == .addresses(.lan) }
        return egressNetworks.contains { $0.length >= 15 && range.overlaps($0) }
            || hasLAN && hostNetworks.contains(where: range.overlaps)
    }

    private var egressNetworks: [IPNetwork] {
        configuration.egress.compactMap { line in
            switch line.destination {
            case .host(let host): IPAddress(literal: host).map { IPNetwork($0, 32) }
            // Ignore networks wider than /8, because they say nothing about which addresses are in use.
            case .addresses(.network(let network)): network.length >= 8 ? network : nil
            case .addresses: nil
            }
        }
    }
}
