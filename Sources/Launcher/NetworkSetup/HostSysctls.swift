// The host's network sysctls that are copied into a workload, because a new network namespace starts with the kernel's defaults.

import SystemIO
import Workloads

struct HostSysctls {
    /// The sysctl values, keyed by their paths under /proc/sys/net.
    var values: [String: String] = [:]

    private static let portRange = "ipv4/ip_local_port_range"
    private static let reuse = "ipv4/tcp_tw_reuse"
    private static let waitingMaximum = "ipv4/tcp_max_tw_buckets"

    /// The sysctls to copy. Buffer sizes are omitted, because the kernel already passes them on to new namespaces.
    private static let paths = [
        "core/somaxconn", portRange, "ipv4/ip_local_reserved_ports", "ipv4/ip_nonlocal_bind",
        "ipv4/tcp_keepalive_time", "ipv4/tcp_keepalive_intvl", "ipv4/tcp_keepalive_probes",
        "ipv4/tcp_fin_timeout",
        "ipv4/tcp_max_syn_backlog", "ipv4/tcp_syn_retries", "ipv4/tcp_retries2", "ipv4/tcp_fastopen",
        "ipv4/tcp_slow_start_after_idle", "ipv4/tcp_abort_on_overflow", reuse, waitingMaximum,
    ]

    /// Reads the sysctls of this process's network namespace.
    static func read() -> HostSysctls {
        var settings = HostSysctls()
        for path in paths {
            let words =
                FileBytes.readText("/proc/sys/net/" + path)?.split(whereSeparator: \.isWhitespace) ?? []
            if !words.isEmpty { settings.values[path] = words.joined(separator: " ") }
        }
        return settings
    }

    /// Returns the sysctls to apply in the workload. If the host allows reuse of ports in TIME_WAIT, even only on loopback, the
    /// sysctls are adjusted so that the workload can also reuse its ports quickly.
    func workloadSysctls(for datapath: WorkloadConfiguration.Datapath) -> [NetworkPlan.Sysctl] {
        var values = values
        // The value 2 enables TIME_WAIT reuse only for loopback traffic, so widen it to 1.
        if values[HostSysctls.reuse] == "2" { values[HostSysctls.reuse] = "1" }
        let ends = values[HostSysctls.portRange]?.split(separator: " ").compactMap { Int($0) } ?? []
        // TIME_WAIT reuse requires TCP timestamps, which libslirp lacks. So with libslirp, cap the number of TIME_WAIT
        // connections at a quarter of the port range.
        if datapath == .slirp, values[HostSysctls.reuse] == "1", ends.count == 2 {
            let allowed = values[HostSysctls.waitingMaximum].flatMap { Int($0) } ?? .max
            values[HostSysctls.waitingMaximum] = "\(min(allowed, (ends[1] - ends[0]) / 4))"
        }
        return HostSysctls.paths.compactMap { path in
            values[path].map { NetworkPlan.Sysctl(path: "net/" + path, value: $0, isOptional: true) }
        }
    }
}
