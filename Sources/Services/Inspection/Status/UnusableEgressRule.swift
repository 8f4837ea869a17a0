// Finds the entries of the `egress` config key that can't work on this host, for `mesh check` and `mesh why`.

import HostSupport
import Identity
import SystemIO
import Workloads

package struct UnusableEgressRule {
    /// The workloads that have this problem, as `NAMESPACE/NAME`.
    package let workloads: [String]
    package let error: ConfigurationError

    /// Returns the egress problems that `configurations` have on this host.
    package static func problems(in configurations: [WorkloadConfiguration]) -> [UnusableEgressRule] {
        let routes = HostRoutes(
            routes: FileBytes.readText("/proc/net/route") ?? "",
            ipv6Addresses: FileBytes.readText("/proc/net/if_inet6") ?? "")
        var affected: [ConfigurationError: Set<String>] = [:]
        for configuration in configurations {
            var errors: [ConfigurationError] = configuration.egressWarnings.map(\.error)
            if let error = routes.missingRouteWarning(for: configuration.egress) { errors.append(error) }
            for error in errors { affected[error, default: []].insert(configuration.workload.description) }
        }
        return affected.map { UnusableEgressRule(workloads: $0.value.sorted(), error: $0.key) }
            .sorted { $0.error.what < $1.error.what }
    }

    package var summary: String { "\(workloads.joined(separator: ", ")): \(error.what)" }

    var text: String { Table.sanitized(summary) + "\n" + Table.sanitized("    \(error.fix)") + "\n" }

    var json: JSON {
        .object([
            "workloads": .list(workloads.map(JSON.text)), "what": .text(error.what), "fix": .text(error.fix),
        ])
    }
}
