// The order of the network setup steps, and the fallbacks if the kernel rejects one.

import SystemIO
import Workloads

/// The kernel operations that network setup needs. `enterNewNamespace` moves the process into a new network namespace. Later
/// calls, such as setting sysctls and creating the TAP, apply to that namespace.
protocol NetworkConfigurator {
    mutating func enterNewNamespace(_ space: NetworkPlan.Namespace) throws(LaunchFailure)
    /// Writes a sysctl. Returns false if it is optional and couldn't be set.
    @discardableResult
    mutating func setSysctl(_ setting: NetworkPlan.Sysctl) throws(LaunchFailure) -> Bool
    /// Connects the two network namespaces with a veth pair. The process must be in the workload's namespace.
    mutating func makeVeth() throws(LaunchFailure)
    mutating func makeTAP() throws(LaunchFailure)
    mutating func perform(_ placed: NetworkPlan.NamespacedStep) throws(LaunchFailure)
    /// Releases a network namespace that turned out not to be needed.
    mutating func releaseNamespace(_ space: NetworkPlan.Namespace)
}

enum NetworkSetup {
    /// Creates a workload's network namespaces, and returns the datapath and features that were actually set up.
    static func createNetworkNamespaces(
        datapath wanted: WorkloadConfiguration.Datapath, addresses own: WorkloadVirtualIPs,
        pingGroups: ClosedRange<UInt32>,
        hasPortProxy: Bool = false, hostSysctls host: HostSysctls = HostSysctls(),
        using maker: inout some NetworkConfigurator
    ) throws(LaunchFailure) -> SidecarNetworkSetup {
        var network = SidecarNetworkSetup(datapath: .slirp, hasTAP: true, hasIPv6: false)
        if wanted != .slirp { _ = try enterAndConfigureNamespace(.mesh, pingGroups, hasVeth: true, &maker) }
        let kernelHasIPv6 = try enterAndConfigureNamespace(
            .workload, pingGroups, hasVeth: wanted != .slirp, &maker)
        if wanted != .slirp {
            do throws(LaunchFailure) {
                try maker.makeVeth()
                network.datapath = .veth
            } catch {
                guard wanted == .auto else {
                    throw LaunchFailure(
                        error.description,
                        fix: "use --datapath slirp, or \(HostPlatform.current.adviceForMissingModule("veth"))"
                    )
                }
                maker.releaseNamespace(.mesh)
            }
        }
        for setting in host.workloadSysctls(for: network.datapath) { try maker.setSysctl(setting) }
        network.hasTAP = try createTAPIfPossible(isRequired: network.datapath == .slirp, using: &maker)
        let plan = NetworkPlan(
            datapath: network.datapath, own: own, hasTAP: network.hasTAP, hasPortProxy: hasPortProxy)
        for placed in plan.steps { try maker.perform(placed) }
        if kernelHasIPv6, !plan.stepsOfIPv6.isEmpty {
            network.hasIPv6 = performAll(plan.stepsOfIPv6, &maker)
        }
        if wanted == .slirp || network.hasIPv6 || kernelHasIPv6 && plan.stepsOfIPv6.isEmpty {
            _ = performAll(NetworkPlan.substitutesOfIPv6, &maker)
        }
        return network
    }

    /// Enters a new network namespace and sets its sysctls. With `hasVeth`, also sets the IPv6 sysctls, and returns whether the
    /// kernel supports IPv6. Without `hasVeth`, returns false.
    private static func enterAndConfigureNamespace(
        _ space: NetworkPlan.Namespace, _ pingGroups: ClosedRange<UInt32>, hasVeth: Bool,
        _ maker: inout some NetworkConfigurator
    ) throws(LaunchFailure) -> Bool {
        try maker.enterNewNamespace(space)
        for setting in NetworkPlan.sysctls(space, pingGroups: pingGroups) { try maker.setSysctl(setting) }
        guard hasVeth else { return false }
        var hasAll = true
        for setting in NetworkPlan.settingsOfIPv6 where !(try maker.setSysctl(setting)) { hasAll = false }
        return hasAll
    }

    private static func createTAPIfPossible(
        isRequired isNeeded: Bool, using maker: inout some NetworkConfigurator
    ) throws(LaunchFailure) -> Bool {
        try maker.setSysctl(NetworkPlan.withoutIPv6)
        do throws(LaunchFailure) {
            try maker.makeTAP()
            return true
        } catch {
            guard isNeeded else { return false }
            throw LaunchFailure(
                error.description,
                fix: "datapath slirp needs /dev/net/tun: "
                    + ([.lxc, .container].contains(HostPlatform.current)
                        ? HostPlatform.current.adviceForTUN + HostPlatform.current.besideModeSuggestion
                        : "modprobe tun; chmod 666 /dev/net/tun"))
        }
    }

    /// Performs `steps`, and returns false at the first one that fails. The IPv6 steps can fail because a kernel may support IPv6
    /// but forbid its use.
    private static func performAll(
        _ steps: [NetworkPlan.NamespacedStep], _ maker: inout some NetworkConfigurator
    ) -> Bool {
        do throws(LaunchFailure) {
            for placed in steps { try maker.perform(placed) }
            return true
        } catch {
            return false
        }
    }
}
