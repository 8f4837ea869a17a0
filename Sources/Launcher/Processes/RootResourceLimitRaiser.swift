// Raises resource limits to make up for root's capabilities that don't apply in a user namespace.
//
// On the host, CAP_IPC_LOCK and CAP_SYS_NICE let root exceed the limits on locked memory and priority. In a user namespace only
// the limits apply, so the launcher raises them while it is still root on the host.

import Glibc
import Workloads

enum RootResourceLimitRaiser {
    /// RLIMIT_MEMLOCK, RLIMIT_NICE and RLIMIT_RTPRIO (by number, as Swift doesn't import them), each with its capability and maximum.
    private static let limits: [(resource: Int32, capability: String, most: rlim_t)] = [
        (8, "IPC_LOCK", .max), (13, "SYS_NICE", 40), (14, "SYS_NICE", 99),
    ]

    /// Raises the limits for all processes that the launcher starts afterwards, if the workload runs as root. For a workload with
    /// images, a limit is raised only if one of its programs has the matching capability, as in Docker.
    static func raiseLimits(for plan: LaunchPlan) {
        guard plan.account.userID == 0, !plan.identity.isKept else { return }
        let granted = plan.configuration.images.reduce(plan.image == nil ? UInt64.max : 0) {
            $0 | $1.capabilityBits
        }
        for (number, capability, most) in limits {
            guard let bit = ImageSettings.capabilityNames.firstIndex(of: capability), granted >> bit & 1 == 1
            else { continue }
            let resource = __rlimit_resource_t(number)
            var limit = rlimit(rlim_cur: most, rlim_max: most)
            // Without CAP_SYS_RESOURCE, as in many containers, fall back to the existing hard limit.
            guard setrlimit(resource, &limit) < 0, getrlimit(resource, &limit) == 0 else { continue }
            limit.rlim_cur = limit.rlim_max
            setrlimit(resource, &limit)
        }
    }
}
